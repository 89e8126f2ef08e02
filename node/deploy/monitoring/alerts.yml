# Prometheus rules. The job label identifies a cluster.
groups:
  - name: pennon
    rules:
      # Nodes that have a leader and reach a majority. A node that is cut off sees all other members as down,
      # so alerts about members use only these.
      - record: pennon:in_quorum
        expr: pennon_has_leader == 1 and pennon_failure_tolerance >= 0

      # A relay outlives its cluster, so it does not count beside the nodes of its job.
      - alert: PennonClusterDown
        expr: >-
          max by (job) (up{job=~"pennon.*"}) == 0
          or max by (job) (up{job=~"pennon.*"} unless on (job, instance) last_over_time(pennon_relay_info[1d])) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches no node of {{ $labels.job }}"
          runbook: docs/runbook.md#pennonclusterdown

      - alert: PennonQuorumLost
        expr: count by (job) (pennon_node_info) unless on (job) pennon:in_quorum
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no quorum and accepts no writes"
          runbook: docs/runbook.md#pennonquorumlost

      - alert: PennonWritesStalled
        expr: pennon_log_uncommitted_seconds > 3 and on (job, instance) pennon:in_quorum
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has committed no write for {{ $value | humanizeDuration }}"
          runbook: docs/runbook.md#pennonwritesstalled

      - alert: PennonSplitCluster
        expr: count by (job) (count by (job, cluster) (pennon_node_info{cluster!=""})) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of {{ $labels.job }} belong to {{ $value }} different clusters"
          runbook: docs/runbook.md#pennonsplitcluster

      - alert: PennonNoFailureTolerance
        expr: >-
          max by (job) (pennon_failure_tolerance and on (job, instance) pennon:in_quorum) == 0
          and max by (job) (pennon_voters) > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} loses quorum if one more voter fails"
          runbook: docs/runbook.md#pennonnofailuretolerance

      - alert: PennonVoterUnreachable
        expr: max by (job, member) (pennon_member_reachable{role="voter"} and on (job, instance) pennon:in_quorum) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Voter {{ $labels.member }} is unreachable"
          runbook: docs/runbook.md#pennonvoterunreachable

      - alert: PennonLearnerUnreachable
        expr: max by (job, member) (pennon_member_reachable{role="learner"} and on (job, instance) pennon:in_quorum) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Learner {{ $labels.member }} is unreachable"
          runbook: docs/runbook.md#pennonlearnerunreachable

      - alert: PennonVotersOffTarget
        expr: >-
          max by (job) (pennon_voters and on (job, instance) pennon:in_quorum)
          != max by (job) (pennon_autopilot_voter_target)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} voters, which is not its target"
          runbook: docs/runbook.md#pennonvotersofftarget

      - alert: PennonNodeNotReady
        expr: pennon_ready{for="stream"} == 0 and on (job) pennon:in_quorum unless on (job, instance) pennon_relay_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is stale or has not joined the cluster"
          runbook: docs/runbook.md#pennonnodenotready

      - alert: PennonMemberStale
        expr: min by (job, member) (pennon_member_stale and on (job, instance) pennon:in_quorum) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} serves an old state"
          runbook: docs/runbook.md#pennonmemberstale

      - alert: PennonMemberLagging
        expr: min by (job, member) (pennon_member_lag_versions and on (job, instance) pennon:in_quorum) > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} versions behind"
          runbook: docs/runbook.md#pennonmemberlagging

      - alert: PennonSlowPropagation
        expr: histogram_quantile(0.99, rate(pennon_propagation_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Changes take {{ $value | humanizeDuration }} to reach the streams of {{ $labels.instance }}"
          runbook: docs/runbook.md#pennonslowpropagation

      - alert: PennonConnectionsHigh
        expr: pennon_connections > 0.8 * pennon_connections_limit
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} connections, over 80% of its limit"
          runbook: docs/runbook.md#pennonconnectionshigh

      - alert: PennonRelayStale
        expr: pennon_ready{for="stream"} == 0 and on (job, instance) pennon_relay_info
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Relay {{ $labels.instance }} gets no changes from the cluster"
          runbook: docs/runbook.md#pennonrelaystale

      # Every voter exports the whole fleet, so these fire also when a region's own metrics are lost.
      - alert: PennonRelaySilent
        expr: min by (job) (pennon_relays{state="out-of-contact"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} relays of {{ $labels.job }} are out of contact, and get no kill switch"
          runbook: docs/runbook.md#pennonrelaysilent

      - alert: PennonClientsSilent
        expr: min by (job, environment) (pennon_clients{state="out-of-contact"}) > 0
        for: 12m
        labels: {severity: warning}
        annotations:
          summary: "A service in {{ $labels.environment }} has clients that fell silent and were not replaced; pennon doctor names it"
          runbook: docs/runbook.md#pennonclientssilent

      - alert: PennonClientsRejected
        expr: >-
          min by (job, environment) (pennon_clients{state="rejected"}) > 0
          or min by (job) (pennon_relays{state="rejected"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} clients or relays of {{ $labels.job }} get no changes; pennon doctor says which need a new token, and which a restart without the cache of another cluster"
          runbook: docs/runbook.md#pennonclientsrejected

      - alert: PennonServiceRestarting
        expr: max by (job, environment) (pennon_services_restarting) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "A service in {{ $labels.environment }} keeps restarting after a change; pennon doctor names it, and the changes"
          runbook: docs/runbook.md#pennonservicerestarting

      - alert: PennonDiskFull
        expr: pennon_disk_free_bytes < pennon_disk_kept_bytes
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B free, less than --min-free"
          runbook: docs/runbook.md#pennondiskfull

      - alert: PennonDiskLow
        expr: >-
          pennon_disk_free_bytes < 4 * pennon_disk_kept_bytes
          and pennon_disk_free_bytes >= pennon_disk_kept_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Free space on {{ $labels.instance }} is less than four times --min-free"
          runbook: docs/runbook.md#pennondisklow

      - alert: PennonDiskHung
        expr: pennon_disk_hung_seconds > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A write to the disk of {{ $labels.instance }} has hung for {{ $value | humanizeDuration }}"
          runbook: docs/runbook.md#pennondiskhung

      - alert: PennonSlowDisk
        expr: pennon_log_slow_writes_ratio > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of log writes on {{ $labels.instance }} take over 100 ms"
          runbook: docs/runbook.md#pennonslowdisk

      - alert: PennonInternalError
        expr: pennon_complains == 1 unless pennon_disk_free_bytes < pennon_disk_kept_bytes
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} detected an internal error"
          runbook: docs/runbook.md#pennoninternalerror

      - alert: PennonDiverged
        expr: max by (job) (max_over_time(pennon_diverged_members[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.job }} have different state at the same version"
          runbook: docs/runbook.md#pennondiverged

      - alert: PennonLogReverted
        expr: max by (job) (increase(pennon_log_reversions_total[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A member of {{ $labels.job }} came back without writes that it had acknowledged"
          runbook: docs/runbook.md#pennonlogreverted

      - alert: PennonClockSkew
        expr: abs(pennon_clock_skew_seconds) > 30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} s from those of the voters"
          runbook: docs/runbook.md#pennonclockskew

      - alert: PennonCertificateExpiring
        expr: pennon_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate or the CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/runbook.md#pennoncertificateexpiring

      - alert: PennonTokenExpiring
        expr: max by (job) (pennon_tokens_expiring) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A token that clients use expires within 7 days"
          runbook: docs/runbook.md#pennontokenexpiring

      - alert: PennonWorkloadProblem
        expr: max by (job, instance, entry, problem) (pennon_workload_problem unless on (job, instance) pennon_has_data == 0) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Workload {{ $labels.entry }} on {{ $labels.instance }} has a problem: {{ $labels.problem }}"
          runbook: docs/runbook.md#pennonworkloadproblem

      - alert: PennonSettingsDiffer
        expr: count by (job, setting) (count by (job, setting, digest) (pennon_setting_info)) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The members of {{ $labels.job }} differ in --{{ $labels.setting }}"
          runbook: docs/runbook.md#pennonsettingsdiffer

      # A node forgets its last backup when it restarts, so this looks back a week. The limit allows a daily schedule.
      - alert: PennonBackupsStopped
        # A restart resets the metric. The second part keeps the alert until the next backup, however long ago that was.
        expr: |
          time() - (max by (job) (max_over_time(pennon_last_backup_timestamp_seconds[7d])) != 0) > 26 * 3600
          or max by (job) (ALERTS{alertname="PennonBackupsStopped", alertstate="firing"})
            unless max by (job) (pennon_last_backup_timestamp_seconds != 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.job }} is over 26 hours old"
          runbook: docs/runbook.md#pennonbackupsstopped

      - alert: PennonRateLimited
        expr: sum by (job, operation) (rate(pennon_http_requests_total{status="429"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} rejects {{ $labels.operation }} requests with status 429"
          runbook: docs/runbook.md#pennonratelimited

      - alert: PennonEventsRefused
        expr: max_over_time(pennon_events_refused_seconds[1m]) > 3 and on (job) pennon:in_quorum
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses events"
          runbook: docs/runbook.md#pennoneventsrefused

      - alert: PennonSinkStalled
        expr: max by (job, sink, environment) (pennon_sink_stalled_seconds and on (job, instance) pennon:in_quorum) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Sink {{ $labels.sink }} accepts no events of {{ $labels.environment }}"
          runbook: docs/runbook.md#pennonsinkstalled

      - alert: PennonSinkGap
        # The second part is for a leader of 0.2.0, which does not record the time of a gap.
        expr: >-
          time() - max by (job, sink, environment) (pennon_sink_last_gap_timestamp_seconds) < 86400
          or max by (job, sink, environment) (pennon_sink_gap) == 1
          unless max by (job, sink, environment) (max_over_time(pennon_sink_gap[1h] offset 1d)) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Sink {{ $labels.sink }} has lost events of {{ $labels.environment }}"
          runbook: docs/runbook.md#pennonsinkgap

      - alert: PennonEventsNearLimit
        expr: max by (job, environment) (pennon_events_retained / pennon_events_limit) > 0.75
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.environment }} holds {{ $value | humanizePercentage }} of its event limit"
          runbook: docs/runbook.md#pennoneventsnearlimit

      - alert: PennonExposuresDropped
        expr: increase(pennon_exposures_dropped_total[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not record some exposures"
          runbook: docs/runbook.md#pennonexposuresdropped

      - alert: PennonGuardBlind
        expr: max by (job) (pennon_pending_changes_stuck{state="blind"} and on (job, instance) pennon:in_quorum) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A rollout in {{ $labels.job }} has a guard that cannot see"
          runbook: docs/runbook.md#pennonguardblind

      - alert: PennonRolloutHeld
        expr: max by (job) (pennon_pending_changes_stuck{state="held"} and on (job, instance) pennon:in_quorum) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A guard or a canary in {{ $labels.job }} holds a rollout"
          runbook: docs/runbook.md#pennonrolloutheld

      - alert: PennonChangeStopped
        expr: >-
          max by (job, state) (pennon_pending_changes_stuck{state=~"suspended|lapsed|overdue"} and on (job, instance) pennon:in_quorum) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A pending change in {{ $labels.job }} is {{ $labels.state }}"
          runbook: docs/runbook.md#pennonchangestopped

      - alert: PennonWebhookFailing
        expr: >-
          max by (job, webhook) ((pennon_webhook_failing_seconds unless pennon_webhook_disabled == 1) and on (job, instance) pennon:in_quorum) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Webhook {{ $labels.webhook }} has been failing for {{ $value | humanizeDuration }}"
          runbook: docs/runbook.md#pennonwebhookfailing

      - alert: PennonWebhookDisabled
        expr: max by (job, webhook) (pennon_webhook_disabled and on (job, instance) pennon:in_quorum) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Webhook {{ $labels.webhook }} was disabled by a 410 response"
          runbook: docs/runbook.md#pennonwebhookdisabled

      - alert: PennonWebhookGaveUp
        expr: >-
          max by (job, webhook) ((pennon_webhook_failed_events + pennon_webhook_dropped_events + pennon_webhook_history_gaps)
          and on (job, instance) pennon:in_quorum) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Webhook {{ $labels.webhook }} has events that are no longer retried"
          runbook: docs/runbook.md#pennonwebhookgaveup
