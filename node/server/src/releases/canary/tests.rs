mod beside;

use pennon_fleet::exits::Process;
use pennon_fleet::protocol::readers::{HostReads, ProcessReads, Reader};
use pennon_fleet::protocol::sessions::Presence::{self, Closed, Left, Polling, Streaming};
use pennon_raft_store::values::{Canary, CanaryAction};

use super::fleet::Fleet;
use super::judge::{CanaryVerdict, Situation};
use super::rivals::Rival;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const START: u64 = 10 * HOUR;
const NOW: u64 = START + 20 * MINUTE;
const DUE: u64 = NOW - 5 * MINUTE;

/// A service and a host, as `shop/a`; when the session began and was last seen; and its presence.
type Row = (&'static str, u64, u64, Presence);

const fn up(name: &'static str) -> Row {
    (name, 0, NOW, Streaming)
}

fn reader(name: &str) -> Reader {
    let (service, host) = name.split_once('/').unwrap();
    Reader {
        service: service.into(),
        host: host.into(),
    }
}

fn judge_with(
    canary: &Canary,
    is_canary_step: bool,
    rows: &[Row],
    reads: HostReads,
) -> CanaryVerdict {
    judge_reports(canary, is_canary_step, rows, |_| Some((reads, 1)))
}

/// `report` gives what the process of each row has reported last, with the number of reads in each minute until then.
fn judge_reports(
    canary: &Canary,
    is_canary_step: bool,
    rows: &[Row],
    report: impl Fn(&Row) -> Option<(HostReads, u64)>,
) -> CanaryVerdict {
    judge_beside(&[], canary, is_canary_step, rows, report)
}

fn judge_beside(
    rivals: &[Rival],
    canary: &Canary,
    is_canary_step: bool,
    rows: &[Row],
    report: impl Fn(&Row) -> Option<(HostReads, u64)>,
) -> CanaryVerdict {
    let mut readers = std::collections::BTreeMap::<_, ProcessReads>::new();
    let mut processes = Vec::new();
    for (id, row @ &(name, began_ms, seen_ms, presence)) in (0..).zip(rows) {
        processes.push((
            reader(name),
            vec![Process {
                id,
                started_ms: began_ms,
                seen_ms,
                presence,
            }],
        ));
        if let Some((times, count)) = report(row) {
            let reads = readers.entry(reader(name)).or_default();
            for read_ms in (START..times.read_ms)
                .step_by(MINUTE as usize)
                .chain([times.read_ms])
            {
                reads.merge(ProcessReads::new(
                    HostReads { read_ms, ..times },
                    count,
                    Some(id),
                ));
            }
        }
    }
    let fleet = Fleet::new(NOW, START, HOUR).with([], readers, processes);
    let mut canary = canary.clone();
    loop {
        let situation = Situation {
            canary: &canary,
            count: Some(2),
            percentages_ms: START,
            due_ms: DUE,
            is_canary_step,
            fleet: &fleet,
            rivals,
        };
        match situation.judge() {
            CanaryVerdict::Act(watch @ CanaryAction::Watch(_)) => {
                canary.take(&watch, 2, NOW).unwrap()
            }
            verdict => return verdict,
        }
    }
}

const READ: HostReads = HostReads {
    read_ms: NOW,
    served_ms: 0,
    wrong_type_ms: 0,
};

#[track_caller]
fn expect(canary: &Canary, is_canary_step: bool, rows: &[Row], expected: &str) {
    let verdict = format!("{:?}", judge_with(canary, is_canary_step, rows, READ));
    assert!(verdict.contains(expected), "{verdict}");
}

fn begun(is_canary_step: bool) -> Canary {
    let mut canary = Canary::default();
    canary.begin_step(is_canary_step, START);
    canary
}

/// Host `a` of `shop` serves the variant.
fn serving(failures: u32) -> Canary {
    let mut canary = begun(true);
    let hosts = vec!["a".into()];
    canary
        .take(&CanaryAction::Watch(vec!["shop".into()]), 2, START)
        .unwrap();
    canary
        .take(
            &CanaryAction::Cover {
                hosts,
                services: vec!["shop".into()],
                failures,
            },
            2,
            START,
        )
        .unwrap();
    canary
}

fn withdrawn(failures: u32) -> Canary {
    let mut canary = serving(failures);
    canary
        .take(
            &CanaryAction::Withdraw(String::new()),
            2,
            START + 2 * MINUTE,
        )
        .unwrap();
    canary
}

/// A process ended a minute after the start, and the next one runs.
fn restarted(name: &'static str) -> [Row; 2] {
    [
        (name, 0, START + MINUTE, Closed),
        (name, START + MINUTE + 1, NOW, Streaming),
    ]
}

#[test]
fn canaries_cover_services_and_leave_each_one_a_host() {
    let first = begun(true);
    expect(&first, true, &[up("shop/a"), up("shop/b")], r#"["a"]"#);
    expect(&first, true, &[up("shop/a")], r#"["a"]"#);
    let two = [
        up("shop/a"),
        up("shop/b"),
        up("shop/c"),
        up("mail/d"),
        up("mail/e"),
        up("cron/f"),
    ];
    expect(&first, true, &two, r#"["a", "d"]"#);
    let shared = [
        up("shop/a"),
        up("shop/b"),
        up("shop/c"),
        up("mail/a"),
        up("mail/b"),
    ];
    expect(&first, true, &shared, r#"["a", "c"]"#);
}

#[test]
fn pollers_and_new_processes_are_no_canaries() {
    for (rows, expected) in [
        (
            &[("shop/a", 0, NOW, Polling), up("shop/a")][..],
            "shop (polls)",
        ),
        (
            &[("shop/a", NOW - MINUTE, NOW, Streaming)],
            "waiting for shop, whose hosts have not been up",
        ),
        (&[up("shop/localhost")], "its own PENNON_HOST"),
        (&[up("shop/169.254.8.1")], "its own PENNON_HOST"),
        (&[], "nothing has been tested"),
        (&[], "no host has reported"),
    ] {
        expect(&begun(true), true, rows, expected);
    }
}

#[test]
fn the_crashes_of_an_earlier_canary_soon_stop_counting() {
    let rows = [
        ("shop/a", 0, START - 6 * MINUTE, Closed),
        ("shop/a", START - 6 * MINUTE, START, Closed),
        ("shop/a", START, NOW, Streaming),
    ];
    expect(&begun(true), true, &rows, r#"["a"]"#);
}

#[test]
fn a_wrong_type_at_a_later_step_holds() {
    let mistyped = HostReads {
        wrong_type_ms: NOW - MINUTE,
        ..READ
    };
    let verdict = judge_with(&begun(false), false, &[up("shop/a")], mistyped);
    let why = "the flag is read with the wrong type on a".into();
    assert_eq!(verdict, CanaryVerdict::Act(CanaryAction::Wait(why)));
}

#[test]
fn the_interval_begins_when_the_canaries_have_served_the_variant() {
    let rows = [up("shop/a"), up("shop/b")];
    expect(&serving(0), true, &rows, "waiting for a to report serving");
    let served = HostReads {
        served_ms: NOW,
        ..READ
    };
    let verdict = judge_with(&serving(0), true, &rows, served);
    assert!(
        matches!(verdict, CanaryVerdict::Act(CanaryAction::Proceed(_))),
        "{verdict:?}"
    );
}

#[test]
fn any_exit_or_a_wrong_type_withdraws_the_variant() {
    for (seen_ms, presence, expected) in [
        (NOW, Left, "Withdraw"),
        (NOW - 3_000, Closed, "Withdraw"),
        (NOW - 2_000, Closed, "is not connected"),
        (NOW - 5_000, Streaming, "is not connected"),
        (NOW - 10_000, Streaming, "Withdraw"),
    ] {
        contains(
            judge_with(
                &confirmed(),
                true,
                &[("shop/a", 0, seen_ms, presence), up("shop/a")],
                served_at(NOW),
            ),
            expected,
        );
    }
    let mistyped = HostReads {
        wrong_type_ms: NOW,
        ..READ
    };
    let verdict = judge_with(&serving(0), true, &[up("shop/a")], mistyped);
    assert!(
        format!("{verdict:?}").contains("Withdraw(\"the flag was read with the wrong type on a")
    );
}

#[test]
fn the_second_attempt_keeps_its_hosts_and_lost_contact_is_no_failure() {
    let others = [up("shop/b"), up("shop/c"), up("shop/d")];
    let crashed = [&restarted("shop/a")[..], &others].concat();
    expect(
        &withdrawn(0),
        true,
        &crashed,
        r#"["a", "b"], services: ["shop"], failures: 1"#,
    );
    let back = [
        &[("shop/a", START + 3 * MINUTE, NOW, Streaming)][..],
        &others,
    ]
    .concat();
    expect(
        &withdrawn(1),
        true,
        &back,
        r#"["a", "b"], services: ["shop"], failures: 1"#,
    );
}

#[test]
fn a_second_failure_rolls_back_unless_other_hosts_or_the_node_failed_too() {
    let alone = [&restarted("shop/a")[..], &[up("shop/b"), up("shop/c")]].concat();
    expect(&withdrawn(1), true, &alone, "Harm");
    let deploy = ["shop/a", "shop/b", "shop/c"].map(restarted).concat();
    expect(&withdrawn(1), true, &deploy, "failures: 1");
    let lost = [("shop/a", 0, START + MINUTE, Streaming), up("shop/b")];
    expect(&withdrawn(1), true, &lost, "its node failed too; resume");
    let later = |name| {
        [
            (name, 0, START + 3 * MINUTE, Closed),
            (name, START + 3 * MINUTE, NOW, Streaming),
        ]
    };
    let at_once = [
        ("shop/a", 0, START + 1_000, Closed),
        ("shop/a", START + 3 * MINUTE, NOW, Streaming),
    ];
    expect(
        &withdrawn(1),
        true,
        &[at_once, later("shop/b"), later("shop/c")].concat(),
        "ended on 2 hosts besides; resume",
    );
}

#[track_caller]
fn contains(verdict: CanaryVerdict, expected: &str) {
    assert!(format!("{verdict:?}").contains(expected), "{verdict:?}");
}

fn confirmed() -> Canary {
    let mut canary = serving(0);
    canary
        .take(&CanaryAction::Proceed(String::new()), 2, START)
        .unwrap();
    canary
}

fn served_at(at_ms: u64) -> HostReads {
    HostReads {
        read_ms: at_ms,
        served_ms: at_ms,
        wrong_type_ms: 0,
    }
}

#[test]
fn a_canary_passes_only_with_a_read_of_the_variant_after_the_interval() {
    for (served_ms, expected) in [
        (DUE - MINUTE, "Unsure(\"no read of the variant"),
        (DUE + MINUTE, "Unsure(\"no read of the variant"),
        (NOW, "Quiet(\"a (1 of 2 hosts of shop)"),
    ] {
        contains(
            judge_with(
                &confirmed(),
                true,
                &[up("shop/a"), up("shop/b")],
                served_at(served_ms),
            ),
            expected,
        );
    }
}

#[test]
fn silence_is_a_failure_only_after_many_reads_and_while_other_hosts_read() {
    for (reads, other_ms, expected) in [
        (600, NOW, "Withdraw(\"reads of the flag stopped on a"),
        (2, NOW, "Unsure"),
        (600, DUE, "Unsure"),
    ] {
        let report = |row: &Row| {
            Some((
                served_at(if row.0 == "shop/a" { DUE } else { other_ms }),
                reads,
            ))
        };
        contains(
            judge_reports(&confirmed(), true, &[up("shop/a"), up("shop/b")], report),
            expected,
        );
    }
}

#[test]
fn a_canary_that_stays_silent_after_the_withdrawal_rolls_back_also_with_one_early_report() {
    let mut canary = confirmed();
    canary
        .take(
            &CanaryAction::Withdraw(String::new()),
            2,
            START + 5 * MINUTE,
        )
        .unwrap();
    let report = |row: &Row| {
        Some((
            served_at(if row.0 == "shop/a" { START + 1 } else { NOW }),
            if row.0 == "shop/a" { 1 } else { 600 },
        ))
    };
    let rows = [up("shop/a"), up("shop/b"), up("shop/c")];
    contains(
        judge_reports(&canary, true, &rows, report),
        "Harm(\"reads of the flag stopped on a",
    );
}

#[test]
fn a_process_that_never_read_the_flag_is_no_evidence() {
    for (began_ms, presence, expected) in [
        (START + MINUTE, Left, "Quiet"),
        (START + MINUTE, Closed, "Quiet"),
        (0, Left, "Quiet"),
        // A worker may have crashed on its first read.
        (0, Closed, "Withdraw"),
    ] {
        let rows = [up("shop/a"), ("shop/a", began_ms, NOW - MINUTE, presence)];
        let report = |row: &Row| (row.3 == Streaming).then_some((served_at(NOW), 1));
        contains(judge_reports(&confirmed(), true, &rows, report), expected);
    }
}

#[test]
fn the_usual_waits_are_no_holds() {
    for mut canary in [begun(true), serving(0)] {
        canary.since_ms = NOW - MINUTE;
        expect(&canary, true, &[up("shop/a"), up("shop/b")], "Running");
    }
}

fn later() -> Canary {
    let mut canary = serving(0);
    canary.begin_step(false, START);
    canary
}

/// An old process that ended so many minutes ago.
fn lost(name: &'static str, minutes: u64) -> Row {
    (name, 0, NOW - minutes * MINUTE, Closed)
}

/// The same after one minute.
fn brief(name: &'static str, minutes: u64) -> Row {
    (
        name,
        NOW - (minutes + 1) * MINUTE,
        NOW - minutes * MINUTE,
        Closed,
    )
}

#[test]
fn at_a_later_step_a_wave_holds_until_the_service_is_calm() {
    for (rows, expected) in [
        (vec![up("shop/c"), up("shop/b"), lost("shop/a", 1)], "Quiet"),
        (
            vec![up("shop/c"), lost("shop/a", 1), lost("shop/b", 1)],
            "ended on 2 hosts",
        ),
        (
            vec![up("shop/c"), lost("shop/a", 6), lost("shop/b", 6)],
            "Quiet",
        ),
        (
            vec![up("shop/c"), brief("shop/a", 1), brief("shop/b", 1)],
            "Quiet",
        ),
        (
            vec![lost("shop/a", 10), lost("shop/b", 10)],
            "lost 2 hosts and has 0",
        ),
    ] {
        expect(&later(), false, &rows, expected);
    }
}

#[test]
fn a_crash_loop_rolls_back_whatever_the_names_of_the_replacements() {
    let looping = |[first, second, third]: [&'static str; 3]| {
        vec![lost(first, 3), brief(second, 2), brief(third, 1)]
    };
    for (loops, expected) in [
        (&[["shop/a"; 3]][..], "Quiet"),
        (&[["mail/a"; 3], ["mail/b"; 3]], "mail, which had no canary"),
        (&[["shop/a"; 3], ["shop/b"; 3]], "keep restarting on a, b"),
        (
            &[
                ["shop/a", "shop/e", "shop/f"],
                ["shop/b", "shop/g", "shop/h"],
            ],
            "keep restarting on e, f, g, h",
        ),
    ] {
        let rows = Vec::from_iter(
            loops
                .iter()
                .copied()
                .flat_map(looping)
                .chain([up("shop/c"), up("shop/d")]),
        );
        // The replacements crash before their first report.
        contains(
            judge_reports(&later(), false, &rows, |row| {
                (row.1 == 0).then_some((READ, 1))
            }),
            expected,
        );
    }
}

#[test]
fn a_service_that_stops_reading_holds_a_later_step() {
    let verdict = judge_reports(&later(), false, &[up("shop/a"), up("shop/b")], |_| {
        Some((served_at(DUE), 600))
    });
    contains(verdict, "shop has stopped reading");
}

#[test]
fn a_hold_pauses_the_clock_of_a_later_step() {
    let mut canary = later();
    for at_ms in [NOW, NOW + MINUTE] {
        canary
            .take(&CanaryAction::Wait(String::new()), 2, at_ms)
            .unwrap();
    }
    assert_eq!(
        canary.due_after_wait(START + HOUR, HOUR, NOW + 5 * MINUTE),
        START + HOUR + 5 * MINUTE
    );
}

#[test]
fn a_former_canary_is_chosen_again_only_once_it_reads() {
    let rows = [up("shop/a"), up("shop/b"), up("shop/c")];
    let report = |row: &Row| {
        Some((
            served_at(if row.0 == "shop/a" { START + 1 } else { NOW }),
            600,
        ))
    };
    contains(
        judge_reports(&withdrawn(0), true, &rows, report),
        r#"["b"]"#,
    );
}

#[test]
fn a_new_service_is_watched_after_a_skipped_canary() {
    expect(
        &begun(false),
        false,
        &[("shop/a", NOW - MINUTE, NOW, Streaming)],
        "Untested(\"no crash loop in shop",
    );
}

#[test]
fn at_low_traffic_a_host_that_is_gone_proves_no_harm() {
    let rows = [
        ("shop/a", 0, START + MINUTE, Closed),
        up("shop/b"),
        up("shop/c"),
    ];
    for (read_ms, expected) in [(NOW, "Harm"), (START + 1, "traffic is low")] {
        contains(
            judge_with(&withdrawn(1), true, &rows, served_at(read_ms)),
            expected,
        );
    }
}

/// A worker that is replaced every minute.
fn recycled(name: &'static str) -> Vec<Row> {
    (1..60)
        .map(|minutes| brief(name, minutes))
        .chain([(name, NOW - MINUTE, NOW, Streaming)])
        .collect()
}

#[test]
fn a_service_that_recycles_its_workers_gets_a_canary() {
    let rows = [recycled("shop/a"), recycled("shop/b"), vec![up("admin/c")]].concat();
    expect(
        &begun(true),
        true,
        &rows,
        r#"["a", "c"], services: ["admin", "shop"]"#,
    );
}

#[test]
fn recycled_workers_fail_a_canary_only_if_they_end_early() {
    let mut rows = [recycled("shop/a"), recycled("shop/b")].concat();
    let mut canary = confirmed();
    contains(judge_with(&canary, true, &rows, served_at(NOW)), "Quiet");
    canary.since_ms = NOW - 20_000;
    rows.extend((5..15).map(|ago| ("shop/a", NOW - ago * 1_000 - 100, NOW - ago * 1_000, Left)));
    contains(judge_with(&canary, true, &rows, served_at(NOW)), "Withdraw");
}

/// One worker after another, each of which ended so many minutes before the present.
fn replaced_at(name: &'static str, minutes_ago: &[u64]) -> Vec<Row> {
    let mut rows = vec![up(name)];
    for minutes in minutes_ago {
        let at_ms = NOW - minutes * MINUTE;
        let (_, began_ms, ..) = rows.pop().unwrap();
        rows.push((name, began_ms, at_ms, Closed));
        rows.push((name, at_ms + 1, NOW, Streaming));
    }
    rows
}

#[test]
fn an_exit_is_a_routine_only_at_the_usual_age_or_if_exits_are_frequent() {
    let frequent = [170, 165, 150, 140, 130, 100, 90, 85, 70, 50, 45, 25];
    for (others, expected) in [
        (&[170, 100, 25][..], "Withdraw"),
        (&[250, 170, 140, 100, 25], "Withdraw"),
        (&[205, 165, 125, 85, 45], "Quiet"),
        (&[225, 185, 145, 105, 65, 25], "Withdraw"),
        (&frequent, "Quiet"),
    ] {
        let own = [others, &[5]].concat();
        let rows = [replaced_at("shop/a", &own), replaced_at("shop/b", others)].concat();
        let verdict = judge_with(&confirmed(), true, &rows, served_at(NOW));
        contains(verdict, expected);
    }
}

#[test]
fn the_crashes_of_one_attempt_do_not_excuse_those_of_the_next() {
    let hourly = [260, 200, 140, 80];
    let first = [19, 18, 17, 16, 15, 14, 13, 12, 11, 10];
    let crashes = [&hourly[..], &first, &[7, 5, 3, 1]].concat();
    let mut rows = replaced_at("shop/a", &crashes);
    for name in ["shop/b", "shop/c", "shop/d", "shop/e"] {
        rows.extend(replaced_at(name, &[&hourly[..], &[20]].concat()));
    }
    let mut canary = confirmed();
    canary.attempts = 2;
    canary.since_ms = NOW - 8 * MINUTE;
    contains(judge_with(&canary, true, &rows, served_at(NOW)), "Withdraw");
}

#[test]
fn a_service_that_was_just_deployed_is_awaited_and_a_job_is_not() {
    let deployed = [up("admin/c"), ("shop/a", NOW - MINUTE, NOW, Streaming)];
    expect(&begun(true), true, &deployed, "waiting for shop");
    let job = [
        up("admin/c"),
        brief("mail/x", 20),
        brief("mail/y", 10),
        ("mail/z", NOW - MINUTE, NOW, Streaming),
    ];
    expect(&begun(true), true, &job, r#"["c"], services: ["admin"]"#);
}

#[test]
fn a_late_reader_joins_the_attempt_unless_an_earlier_release_chose_the_hosts() {
    let rows = [up("shop/a"), up("shop/b"), up("admin/c")];
    let mut canary = confirmed();
    contains(
        judge_with(&canary, true, &rows, served_at(NOW)),
        r#"["a", "c"]"#,
    );
    canary.tested = None;
    contains(
        judge_with(&canary, true, &rows, served_at(NOW)),
        "Untested(\"a (1 of 2 hosts of shop)",
    );
}

#[test]
fn a_retry_does_not_leave_out_the_service_that_crashed() {
    let rows = [("shop/a", 0, START + MINUTE, Closed), up("admin/c")];
    expect(
        &withdrawn(0),
        true,
        &rows,
        "no host can be a canary yet; not tested: shop",
    );
}
