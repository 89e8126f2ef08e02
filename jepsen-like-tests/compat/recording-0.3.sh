# The further steps that the recorders of 0.3.0 and later share. Source it after recording.sh.
state_format=3 healthy='{on: 48, off: 12}' lossy=environments/lossy

store_projects() {
    pennon flag create owned --project checkout --owner checkout-team --remove-by 2026-01-31 --server-only
    pennon policy put owned -e compat --value '{"enabled": false, "off_variant": "on", "default": {"variant": "off"}}'
    pennon segment add buyers user-1 -e compat --project checkout --yes
    pennon token create -e compat --project checkout --name project >tokens/project
    pennon token create -e compat --role on-call --name on-call >tokens/on-call
}

# Both queues get every later event of an approval.
store_webhook_queues() {
    pennon webhook create rejecting "$services/status/400" --events approval
    pennon webhook create gone "$services/status/410" --events approval
    pennon webhook rotate-secret rejecting --overlap 24h
}

# Leaves vendor.json as the vendor's next file, which drops one flag and changes the others.
store_import() {
    jq -n '{state: "ENABLED", variants: {old: 1, new: 2}, defaultVariant: "old"}
        | {flags: {"vendor-dropped": ., "vendor-held": ., "vendor-exact": .}}' >first.json
    pennon import --from flagd -f first.json -e imported --source shop --yes
    pennon flag disable vendor-held -e imported
    jq 'del(.flags["vendor-dropped"]) | .flags[].defaultVariant = "new"' first.json >vendor.json
}

store_event_details() {
    api changes "$(generate '[flag("by-org", "in-browser"; boolean; {})]')"
    pennon metric create orders --kind count --event purchase
    pennon experiment start by-org -e compat --flag by-org --control off --metric orders \
        --bucket-by org.key --breakdown plan --cuped --target-effect 5%
    generate 'events("by-org"; "by-org"; "a"; {on: 30, off: 20}) | with_context' >server-events
    api $compat/events "$(<server-events)"

    # The guard must go on ignoring these events, or it rolls back.
    in_browser=$(start_rollout in-browser --steps 10,100 --every 1h --guard purchase --min-subjects 50 --tolerate 5% --hold-max 7d)
    reaches "$in_browser" '.step == 1'
    generate "events(\"in-browser\"; \"rollout-${in_browser#compat-}\"; \"a\"; {on: 2, off: 48})" |
        jq -c '.events += [.events[0] + {id: "with-context", flag: "by-org", experiment: "by-org", unit: "7", attributes: {plan: "free"}}]' \
            >browser-events
    as=tokens/browser api $compat/events "$(<browser-events)" | jq -e '.rejected == 0'
}

# The results of `shipped` stay open for days, so they are not in the backup. These become final at once.
store_final_results() {
    api changes "$(generate '[flag("final"; boolean; {})]')"
    pennon experiment start final -e compat --flag final --control off --metric orders --bucket-by org.key --breakdown plan
    api $compat/events "$(generate 'events("final"; "final"; "a"; {on: 30, off: 20}) | with_context')"
    pennon experiment stop final -e compat --late 0s
    eventually holds $compat/experiments/final/results '.backend == "final"'
}

# The next three take a name for their objects. They run twice: before the last snapshot, and in the log after it.
store_approvals() {
    local request
    request=$(defer segment add "approved-$1" user-1 -e production --yes --request-approval --reason Launch --token-file tokens/editor)
    pennon pending approve "$request" --yes --token-file tokens/approver
    reaches "$request" '.state == "applied"'
    pennon segment add "overridden-$1" user-1 -e production --yes --override --reason Incident
}

store_membership() {
    local peer member
    # A restarted node is ready before the cluster has its new ports.
    eventually holds cluster ".members[0].api | endswith(\"${PENNON_URL#http://}\")"
    peer=$(api cluster | jq -er '.members[0].peer')
    "$release/bin/pennon" serve --name "$1" --data "member-$1" --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0 \
        --learner --join "$peer" --admin-token-file operator.token 2>"member-$1.log" &
    member=$!
    pennon cluster add "$1" --within 1m
    pennon cluster remove "$1"
    kill $member 2>/dev/null || true # A removed node may have stopped by itself.
    wait $member || true
}

# Disables one flag with `apply` and one by hand. The files in repository-NAME still enable both.
store_applied() {
    local policies=environments/compat/policies
    api changes "$(generate "[flag(\"applied-$1\", \"manual-$1\"; boolean; {})]")"
    pennon export -f "repository-$1"
    find "repository-$1" -type f ! -name pennon.json ! -name "applied-$1.json" ! -name "manual-$1.json" -delete
    cp -r "repository-$1" "edited-$1"
    jq '.enabled = false' "repository-$1/$policies/applied-$1.json" >"edited-$1/$policies/applied-$1.json"
    pennon apply -f "edited-$1" --yes "${@:2}"
    pennon flag disable "manual-$1" -e compat --reason Incident
}

note_additions() {
    for token in project on-call; do as=tokens/$token note objects . session; done
    note objects '{items}' environments/imported/policies
    note objects 'del(.warnings, .verdict.text)' $compat/experiments/final/results
    note events 'del(.warnings, .verdict.text)' $compat/experiments/shipped/results
    note event-details 'del(.warnings, .verdict.text)' $compat/experiments/by-org/results
    note browser-guard 'del(.items[].text)' "pending-changes/$in_browser/guards"
    note event-details '{accepted, duplicate, rejected}' $compat/events "$(<server-events)"
    as=tokens/browser note event-details '{accepted, duplicate, rejected}' $compat/events "$(<browser-events)"
    for webhook in rejecting gone; do
        note webhook-queues '{delivered_version, disabled, waiting, failed}' webhooks/$webhook/status
        note webhook-queues '{items: [.items[] | {id, event, version, body}]}' webhooks/$webhook/deliveries
    done
}

# clickhouse NAME [RESPONSES]: lets that mock server accept rows, and answer the statements that start with these keys.
clickhouse() {
    jq -n '{EXISTS: "1", DESCRIBE: "id_scope\t", INSERT: "", "SELECT engine": "Atomic", "SELECT count() FROM system.settings": "0"} + '"${2:-null}" >responses
    mv responses "$1.json"
}

# On a busy machine, the leader counts the rows of a table only every few minutes. So this waits for up to ten.
sink_reaches() {
    local check=(eventually holds "$lossy/events/status" ".sinks[] | select(.name == \"$1\") | $2")
    for _ in {1..19}; do "${check[@]}" 2>/dev/null && return; done
    "${check[@]}"
}

# post_outcomes METRIC BATCH COUNT
post_outcomes() { generate "outcomes(\"$1\"; \"$2\"; $3)" | api $lossy/events @-; }

# Losses make results incomplete, so they get a cluster of their own, in the directory `lossy`. Run it in the background.
# The recorder defines `lose_rows`, which makes the sink `forgetful` lose rows, because each release counts them differently.
record_losses() {
    trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
    local -x PENNON_TOKEN_FILE=tokens/lossy
    local as=tokens/lossy options=(--sinks-file sinks.toml --exposures-held 10000 --exposures-rate 1000000)
    data=lost serve
    pennon token create --kind admin --token-file operator.token >tokens/lossy
    pennon env put lossy --value '{}'
    pennon token create --kind browser -e lossy >tokens/lossy-browser
    pennon flag create restored
    for metric in errors purchase; do pennon metric create $metric --kind count; done
    pennon backup without-experiment
    pennon experiment start restored -e lossy --flag restored --control off --metric purchase,errors
    pennon backup with-experiment
    stop

    printf '[%s]\ntype = "clickhouse"\nurl = "%s"\n' forgetful "$services/clickhouse/forgetful" late "$services/clickhouse/late" >sinks.toml
    printf '[archive]\ntype = "file"\ndirectory = "archive"\n' >>sinks.toml
    sed -i '/^type/a environments = ["lossy"]' sinks.toml
    clickhouse forgetful
    clickhouse late
    pennon recover --backup without-experiment --data lossy
    data=lossy serve "${options[@]}"
    pennon restore with-experiment --yes

    # The sink `late` is down while events are evicted.
    post_outcomes purchase first 10
    sink_reaches late '.lag == 0'
    rm late.json
    for batch in 1 2 3 4; do
        post_outcomes purchase $batch 800
        for sink in forgetful archive; do sink_reaches $sink '.lag == 0'; done
    done
    clickhouse late
    post_outcomes errors first 3
    sink_reaches late '.gap and .lag == 0'

    lose_rows
    for batch in 5 6 7; do as=tokens/lossy-browser post_outcomes purchase $batch 850; done
    for sink in forgetful late archive; do sink_reaches $sink '.lag == 0'; done
    # Checkpoints are saved with the next write of events, so that goes to an environment without sinks.
    pennon env put other --value '{}'
    api environments/other/events "$(generate 'outcomes("errors"; "other"; 1)')"
    stop

    cp -r --sparse=always lossy lossy-copy
    data=lossy-copy serve "${options[@]}"
    note losses 'del(.warnings, .sinks[].stalled_seconds)' $lossy/events/status
    note losses '{gap, losses}' $lossy/events
    note losses '{incomplete, warnings}' "$lossy/experiments/restored/results?backend=clickhouse"
    as=tokens/lossy-browser note losses '{accepted, rejected}' $lossy/events "$(generate 'outcomes("purchase"; "more"; 1)')"
    stop
}

store_in_snapshot() {
    store_configuration
    store_tokens
    store_projects
    store_webhook_queues
    store_import
    store_approvals in-snapshot
    store_membership in-snapshot
    store_applied in-snapshot
    store_experiments
    store_event_details
    store_final_results
    store_pending_changes
    store_rollouts
}

# Needs a node that takes no further snapshot.
store_in_log() {
    store_patches
    store_approvals in-log
    store_membership in-log
    store_applied in-log --reason 'Commit 1'
    store_caches bin/released_client python/released_client.py js/released_client.mjs go/released_client java/released_client.sh
}
