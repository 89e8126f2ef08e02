"""The alert rules at their real durations, and their links to the runbook and dashboard."""

import json
import re

from drills.monitoring import ALERTS, FILES, PANELS, RULES, metrics_in
from rig.processes import ROOT, run

# One node of a healthy cluster. A value such as 0+60 starts at 0 and rises by 60 a minute.
HEALTHY = {
    "up{}": "1",
    'pennon_node_info{cluster="a"}': "1",
    "pennon_has_leader{}": "1",
    "pennon_failure_tolerance{}": "1",
    "pennon_voters{}": "3",
    "pennon_autopilot_voter_target{}": "3",
    'pennon_member_reachable{member="n3",role="voter"}': "1",
    'pennon_member_reachable{member="l1",role="learner"}': "1",
    'pennon_member_lag_versions{member="n3",role="voter"}': "2",
    'pennon_member_stale{member="l1",role="learner"}': "0",
    "pennon_log_uncommitted_seconds{}": "1",
    "pennon_disk_hung_seconds{}": "0",
    "pennon_events_refused_seconds{}": "0",
    'pennon_ready{for="stream"}': "1",
    'pennon_propagation_seconds_bucket{le="1"}': "0+60",
    'pennon_propagation_seconds_bucket{le="10"}': "0+60",
    'pennon_propagation_seconds_bucket{le="+Inf"}': "0+60",
    "pennon_disk_free_bytes{}": "400",
    "pennon_disk_kept_bytes{}": "100",
    "pennon_log_slow_writes_ratio{}": "0.005",
    "pennon_complains{}": "0",
    "pennon_diverged_members{}": "0",
    "pennon_log_reversions_total{}": "1",
    "pennon_clock_skew_seconds{}": "2",
    "pennon_certificate_expiry_timestamp_seconds{}": str(31 * 86400),
    'pennon_http_requests_total{status="429"}': "7",
    "pennon_sink_stalled_seconds{}": "1",
    "pennon_sink_gap{}": "0",
    "pennon_events_retained{}": "70",
    "pennon_events_limit{}": "100",
    "pennon_exposures_dropped_total{}": "7",
    'pennon_pending_changes_stuck{state="blind"}': "0",
    "pennon_webhook_failing_seconds{}": "30",
    "pennon_webhook_disabled{}": "0",
    "pennon_webhook_failed_events{}": "0",
    "pennon_webhook_dropped_events{}": "0",
    "pennon_webhook_history_gaps{}": "0",
    "pennon_has_data{}": "1",
    'pennon_setting_info{setting="oidc-file",digest="aaaa"}': "1",
    "pennon_last_backup_timestamp_seconds{}": "-3600",
}
CUT_OFF = {
    "pennon_has_leader{}": "0",
    "pennon_failure_tolerance{}": "-1",
    'pennon_member_reachable{member="n3",role="voter"}': "0",
    'pennon_member_reachable{member="l1",role="learner"}': "0",
    'pennon_ready{for="stream"}': "0",
}
EMPTY = dict.fromkeys(HEALTHY) | {
    "up{}": "1",
    "pennon_node_info{}": "1",
    "pennon_has_data{}": "0",
    'pennon_workload_problem{entry="1",problem="token"}': "1",
    'pennon_ready{for="stream"}': "0",
}


RELAY = dict.fromkeys(HEALTHY) | {
    "up{}": "1",
    "pennon_relay_info{}": "1",
    'pennon_ready{for="stream"}': "1",
}


def both(series, value):
    return [{series: value}] * 2


# The one alert that must fire, if any, and how each of two nodes differs from a healthy one.
CASES = [
    (None, [{}, {}]),
    (None, [{}, dict.fromkeys(HEALTHY) | {"up{}": "0"}]),
    (None, [{}, {'pennon_member_reachable{member="n3",role="voter"}': "0"}]),
    (None, [{"pennon_voters{}": "1", "pennon_autopilot_voter_target{}": "1", "pennon_failure_tolerance{}": "0"}]),
    ("PennonClusterDown", [dict.fromkeys(HEALTHY) | {"up{}": "0"}] * 2),
    ("PennonQuorumLost", [CUT_OFF, CUT_OFF]),
    ("PennonQuorumLost", [CUT_OFF | {"pennon_has_leader{}": "1"}, EMPTY]),
    ("PennonQuorumLost", [EMPTY, EMPTY]),
    ("PennonSplitCluster", [{}, {'pennon_node_info{cluster="a"}': None, 'pennon_node_info{cluster="b"}': "1"}]),
    ("PennonNoFailureTolerance", both("pennon_failure_tolerance{}", "0")),
    ("PennonVoterUnreachable", both('pennon_member_reachable{member="n3",role="voter"}', "0")),
    ("PennonLearnerUnreachable", both('pennon_member_reachable{member="l1",role="learner"}', "0")),
    ("PennonVotersOffTarget", both("pennon_autopilot_voter_target{}", "5")),
    ("PennonNodeNotReady", [{}, CUT_OFF]),
    ("PennonNodeNotReady", [{}, EMPTY]),
    ("PennonWritesStalled", [{}, {"pennon_log_uncommitted_seconds{}": "0+60"}]),
    ("PennonQuorumLost", [CUT_OFF | {"pennon_log_uncommitted_seconds{}": "0+60"}] * 2),
    ("PennonQuorumLost", [CUT_OFF | {"pennon_events_refused_seconds{}": "0+60"}] * 2),
    ("PennonMemberStale", both('pennon_member_stale{member="l1",role="learner"}', "1")),
    ("PennonEventsRefused", [{}, {"pennon_events_refused_seconds{}": "0+60"}]),
    ("PennonMemberLagging", both('pennon_member_lag_versions{member="n3",role="voter"}', "101")),
    ("PennonSlowPropagation", [{}, {'pennon_propagation_seconds_bucket{le="1"}': "0+55"}]),
    ("PennonConnectionsHigh", [{}, {"pennon_connections{}": "81", "pennon_connections_limit{}": "100"}]),
    ("PennonRelayStale", [{}, {"pennon_relay_info{}": "1", 'pennon_ready{for="stream"}': "0"}]),
    ("PennonRelaySilent", both('pennon_relays{state="out-of-contact"}', "1")),
    ("PennonClientsSilent", both('pennon_clients{environment="e",state="out-of-contact"}', "2")),
    ("PennonClientsRejected", both('pennon_clients{environment="e",state="rejected"}', "1")),
    ("PennonClientsRejected", both('pennon_relays{state="rejected"}', "1")),
    ("PennonServiceRestarting", both('pennon_services_restarting{environment="e"}', "1")),
    (None, both('pennon_clients{environment="e",state="excused"}', "9")),
    ("PennonDiskFull", [{}, {"pennon_disk_free_bytes{}": "99", "pennon_complains{}": "1"}]),
    ("PennonDiskLow", [{}, {"pennon_disk_free_bytes{}": "100"}]),
    ("PennonDiskHung", [{}, {"pennon_disk_hung_seconds{}": "5+60"}]),
    ("PennonSlowDisk", [{}, {"pennon_log_slow_writes_ratio{}": "0.02"}]),
    ("PennonInternalError", [{}, {"pennon_complains{}": "1"}]),
    ("PennonDiverged", [{}, {"pennon_diverged_members{}": "1"}]),
    ("PennonLogReverted", [{}, {"pennon_log_reversions_total{}": "0+1"}]),
    ("PennonClockSkew", [{}, {"pennon_clock_skew_seconds{}": "-31"}]),
    ("PennonCertificateExpiring", both("pennon_certificate_expiry_timestamp_seconds{}", str(29 * 86400))),
    ("PennonTokenExpiring", both("pennon_tokens_expiring{}", "1")),
    ("PennonWorkloadProblem", [{}, {'pennon_workload_problem{entry="1",problem="keys"}': "1"}]),
    ("PennonSettingsDiffer", [{}, {'pennon_setting_info{setting="oidc-file",digest="bbbb"}': "1", 'pennon_setting_info{setting="oidc-file",digest="aaaa"}': None}]),
    ("PennonBackupsStopped", both("pennon_last_backup_timestamp_seconds{}", "-100000")),
    (None, [{}, {"pennon_last_backup_timestamp_seconds{}": "-100000"}]),
    (None, both("pennon_last_backup_timestamp_seconds{}", "0")),
    ("PennonRateLimited", [{}, {'pennon_http_requests_total{status="429"}': "0+1"}]),
    ("PennonSinkStalled", [{}, {"pennon_sink_stalled_seconds{}": "0+60"}]),
    ("PennonSinkGap", both("pennon_sink_gap{}", "1")),
    ("PennonSinkGap", both("pennon_sink_last_gap_timestamp_seconds{}", "600")),
    (None, both("pennon_sink_last_gap_timestamp_seconds{}", "-86400")),
    ("PennonEventsNearLimit", both("pennon_events_retained{}", "76")),
    ("PennonExposuresDropped", [{}, {"pennon_exposures_dropped_total{}": "0+1"}]),
    ("PennonGuardBlind", both('pennon_pending_changes_stuck{state="blind"}', "1")),
    ("PennonRolloutHeld", both('pennon_pending_changes_stuck{state="held"}', "1")),
    ("PennonChangeStopped", both('pennon_pending_changes_stuck{state="suspended"}', "1")),
    ("PennonChangeStopped", both('pennon_pending_changes_stuck{state="lapsed"}', "2")),
    ("PennonChangeStopped", both('pennon_pending_changes_stuck{state="overdue"}', "1")),
    ("PennonWebhookFailing", both("pennon_webhook_failing_seconds{}", "0+60")),
    ("PennonWebhookDisabled", [{"pennon_webhook_disabled{}": "1", "pennon_webhook_failing_seconds{}": "0+60"}] * 2),
    ("PennonWebhookGaveUp", both("pennon_webhook_failed_events{}", "1")),
    ("PennonWebhookGaveUp", both("pennon_webhook_dropped_events{}", "1")),
    ("PennonWebhookGaveUp", both("pennon_webhook_history_gaps{}", "1")),
    ("PennonNodeNotReady", [{}, CUT_OFF | {"pennon_webhook_disabled{}": "1"}]),
]  # fmt: skip


def promtool_test(alert, nodes):
    series = [
        {
            "series": name.replace("{", f'{{job="pennon",instance="{n}",'),
            "values": f"{value}x20" if "+" in value else f"{value}+0x20",
        }
        for n, node in enumerate(nodes)
        for name, value in (HEALTHY | node).items()
        if value is not None
    ]
    firing = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    check = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "20m",
        "exp_samples": firing,
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}


def test_each_fault_fires_only_its_alert(tmp_path):
    assert {alert for alert, _ in CASES} == {None, *ALERTS}
    tests = [promtool_test(*case) for case in CASES]
    tests += [promtool_test(alert, [*nodes, RELAY]) for alert, nodes in CASES]
    suite = {"rule_files": [str(FILES / "alerts.yml")], "tests": tests}
    (tmp_path / "tests.json").write_text(json.dumps(suite))
    run("promtool", "test", "rules", tmp_path / "tests.json")


def test_stopped_backups_alert_until_the_next_one(tmp_path):
    name = "PennonBackupsStopped"
    rules = {"groups": [{"name": "backups", "rules": [ALERTS[name]]}]}
    (tmp_path / "rules.json").write_text(json.dumps(rules))
    # A backup, a restart, and the next backup after ten days.
    series = {
        "series": 'pennon_last_backup_timestamp_seconds{job="pennon"}',
        "values": f"1x10 0x3600 {10 * 86400}x100",
    }
    checks = [
        {
            "expr": 'count(ALERTS{alertstate="firing"}) or vector(0)',
            "eval_time": time,
            "exp_samples": [{"labels": "{}", "value": count}],
        }
        for time, count in [("25h", 0), ("30h", 1), ("9d", 1), ("10d2h", 0)]
    ]
    test = {"interval": "4m", "input_series": [series], "promql_expr_test": checks}
    suite = {"rule_files": ["rules.json"], "evaluation_interval": "4m", "tests": [test]}
    (tmp_path / "tests.json").write_text(json.dumps(suite))
    run("promtool", "test", "rules", tmp_path / "tests.json")


def test_each_alert_has_a_runbook_entry_and_a_panel(subtests):
    runbook = (ROOT / "docs/runbook.md").read_text()
    heading = r"^### (Pennon\w+)\n\n(\w+) after (\w+)\. Panel: \*\*(.+?)\*\*\."
    entries = re.findall(heading, runbook, re.MULTILINE)
    assert [entry[0] for entry in entries] == list(ALERTS)
    (recorded,) = [rule for rule in RULES if "record" in rule]
    for name, severity, duration, panel in entries:
        with subtests.test(name):
            rule = ALERTS[name]
            assert rule["labels"]["severity"] == severity.lower()
            assert rule["for"] == duration
            link = f"docs/runbook.md#{name.lower()}"
            assert rule["annotations"]["runbook"] == link
            expression = rule["expr"].replace(recorded["record"], recorded["expr"])
            shown = metrics_in(" ".join(PANELS[panel]))
            assert metrics_in(expression) & shown
