# The steps that the recorders of 0.2.0 and later share. Source it from the repository root, with the arguments RELEASE and
# ARCHIVE. Set `state_format` to the newest that the release knows. It changes to a temporary directory.
# The steps keep the keys of pending changes in global variables.
set -Eeuo pipefail
. scripts/lib.sh
release=$1 archive=$2 here=$PWD/jepsen-like-tests/compat work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
trap 'echo "recording failed at ${BASH_SOURCE[0]}:$LINENO" >&2; tail "$work"/*.log >&2' ERR
cd "$work"
mkdir tokens caches transcripts
export USER=compat XDG_CONFIG_HOME=$work/config PENNON_TOKEN_FILE=token
unset PENNON_TOKEN PENNON_ENV
compat=environments/compat

pennon() { "$release/bin/pennon" "$@"; }
generate() { jq -nc -L "$here" "include \"policies\"; $1"; }

# `data` names another data directory, `snapshot_every` another interval, and `peer_host` another loopback address.
serve() {
    local log=${data:-data}.log
    : >"$log"
    "$release/bin/pennon" serve --data "${data:-data}" --listen 127.0.0.1:0 --peer-listen "${peer_host:-127.0.0.1}:0" \
        --snapshot-every "${snapshot_every:-40}" --admin-token-file operator.token "$@" 2>"$log" &
    node=$!
    eventually grep 'is ready' "$log"
    PENNON_URL=$(grep 'is ready' "$log" | grep -om1 'http://[0-9.:]*')
    export PENNON_URL
}

stop() {
    kill $node
    wait $node
}

# Takes PATH [BODY]. Requests with a body, and actions such as `:cancel`, are POSTs.
method() { if [[ $# = 2 || $1 = *:* ]]; then echo POST; else echo GET; fi; }

# api PATH [BODY]. `as` names another token file.
api() {
    local response
    response=$(curl -sS --max-time 30 --fail-with-body -X "$(method "$@")" -H "Authorization: Bearer $(<"${as:-token}")" \
        -H "Pennon-State-Format: $state_format" ${2:+--json "$2"} "$PENNON_URL/v1/$1") ||
        { echo "$response" >&2 && return 1; }
    echo "$response"
}

# exchange PATH [BODY]: prints a request with its response. `pointer` names the part of the response to compare.
exchange() {
    printf '{"token": "%s", "method": "%s", "path": "/v1/%s", "body": %s, "pointer": "%s", "response": ' \
        "${as:-token}" "$(method "$@")" "$1" "${2:-null}" "${pointer:-}"
    api "$@"
    echo '}'
}

# keep TRANSCRIPT FILTER: appends exchanges, with what the jq filter keeps of each response.
keep() { jq -c ".response |= ($2)" >>"transcripts/$1.jsonl"; }

# note TRANSCRIPT FILTER PATH [BODY]
note() { exchange "${@:3}" | keep "$1" "$2"; }

# note_subjects TRANSCRIPT FILTER PATH: the same for each test subject.
note_subjects() { generate subjects | while read -r subject; do exchange "$3" "$subject"; done | keep "$1" "$2"; }

# Each of these prints the key of a pending change.
defer() { pennon "$@" -o json | jq -er .pending; }
start_rollout() { defer rollout start -e compat "$@"; }

reaches() { eventually holds "pending-changes/$1" ".value | $2"; }
holds() { api "$1" | jq -e "$2"; }
rollout_events() { generate "events(\"$1\"; \"rollout-${2#compat-}\"; \"$3\"; $4)"; }

# The policy of a flag, and who gets which variant.
note_flag() {
    note "$1" '{value}' "$compat/policies/$2"
    note_subjects "$1" '{variant, reason}' "$compat/explain/$2"
}

note_progress() { pointer=/value note "$1" '.value | {state, step}' "pending-changes/$2"; }

start_services() {
    node "$here/mock_services.mjs" >services &
    eventually test -s services
    services=$(<services)
    printf '%s\n' "issuer = '$services'" 'client-id = "pennon"' '[groups]' \
        'developers = { "*" = "editor", production = "approver" }' >oidc.toml
    echo an-operator-token-for-this-recording >operator.token
}

serve_with_services() { serve --oidc-file oidc.toml --webhook-allow "$services" --prometheus-url "$services" "$@"; }

store_configuration() {
    pennon token create --kind admin --name recorder --token-file operator.token >token
    pennon env put compat --value '{"name": "Compatibility ✓"}'
    pennon env put production --value '{"require_approval": true, "protected": true}'
    pennon webhook create audit "$services/webhook"
    pennon webhook create chat "$services/webhook" --slack --events approval,rollout -e production
    pennon setting put history --value '{"per_object": 500}'
    pennon setting put limits --force --value '{"flags": 200000}'
    pennon app put shop --value '{"tags": ["web"]}'
    pennon retention put compat --value '{"days": 120, "events": 100000}'
    pennon autopilot set --voters 3 --remove-after 1h
    pennon metric create purchase --kind conversion --window 7d
    pennon metric create revenue --kind sum --cap 500 --description 'In €'
    pennon metric create errors --kind count --direction decrease
    api changes "$(generate changes)"
    pennon segment add large late-1 -e compat --yes
}

store_tokens() {
    for role in viewer editor approver admin; do
        pennon token create --kind writer -e compat,production --role $role --name $role >tokens/$role
    done
    pennon token create --kind server -e compat >tokens/server
    pennon token create --kind browser -e compat --app shop --rate-limit 20 --description 'Web shop' >tokens/browser
    pennon token create --kind writer -e '*' --expires 30m >tokens/expiring
    pennon token create --kind admin --name revoked >tokens/revoked
    pennon token revoke "$(api tokens | jq -r '.items[] | select(.value.name == "revoked").key')"
    env -u PENNON_TOKEN_FILE "$release/bin/pennon" login --no-browser --port 0 2>login &
    eventually grep "$services" login
    curl -fsSL --max-time 30 "$(grep -o "$services.*" login)"
    wait $!
    jq -r '.[]' config/pennon/credentials.json >tokens/sign-in
}

store_experiments() {
    for key in experiment shipped; do
        pennon experiment start $key -e compat --flag $key --control off --metric purchase,revenue,errors \
            --traffic 40 --layer checkout --holdout holdout --min-subjects 50
        api $compat/events "$(generate "events(\"$key\"; \"$key\"; \"a\"; {on: 30, off: 20})")"
    done
    api $compat/events '{"events": [{"id": "order", "subject_key": "experiment-a-on-0", "metric": "revenue", "value": 49.9}]}'
    pennon experiment ship shipped on -e compat
}

store_pending_changes() {
    later=$(date -u -d '30 minutes' +%FT%TZ)
    defer flag enable scheduled -e compat --at "$later"
    reaches "$(defer flag enable suspended -e compat --at "$later" && pennon flag disable suspended -e compat >&2)" '.state == "suspended"'
    lapsed=$(defer policy put lapsed -e compat --at "$later" --force --value '{"enabled": true, "default": {"variant": "on"}}')
    pennon policy put lapsed -e compat --force --value "$(generate '{enabled: false, default: split({})}')"
    reaches "$lapsed" '.state == "lapsed"'
    pennon pending cancel "$(defer flag enable cancelled -e compat --at "$later")"
    approved=$(defer flag enable split -e production --request-approval --token-file tokens/editor)
    pennon approval approve "$approved" --yes --token-file tokens/approver
    reaches "$approved" '.state == "applied"'
    requested=$(defer policy put approved -e production --request-approval --token-file tokens/sign-in --reason 'Launch' \
        --create --value "$(generate '{enabled: true, rules: [on_if(staff)], default: split({})}')")
}

# `healthy` gives the conversions of 60 subjects per variant with which a guard allows one step.
store_rollouts() {
    reaches "$(start_rollout timed --steps 25,100 --every 30m)" '.step == 1'
    paused=$(start_rollout paused --steps 33.33,100 --every 1h)
    reaches "$paused" '.step == 1'
    pennon pending pause "$paused"
    # The mock has no series, so this guard holds for lack of data.
    by_query=$(start_rollout by-query --steps 50,100 --every 1s --guard-query 'error_rate' --guard-max 0.01)
    reaches "$by_query" .held
    regressed=$(start_rollout regressed --steps 10,100 --every 1h --guard purchase --min-subjects 50)
    reaches "$regressed" '.step == 1'
    api $compat/events "$(rollout_events regressed "$regressed" a '{on: 12, off: 48}')"
    # Its guard holds each step until new events arrive, so the rollout is running but does not move by itself.
    guarded=$(start_rollout guarded --steps 10,20,40,60,100 --every 1s --guard purchase --min-subjects 50)
    reaches "$guarded" '.step == 1'
    api $compat/events "$(rollout_events guarded "$guarded" a "$healthy")"
    reaches "$guarded" '.step == 2 and .held'
    reaches "$regressed" '.state == "rolled_back" and .receipt'
}

# These patches follow the last snapshot, so a node replays them from the log.
store_patches() {
    pennon segment add large late-2 -e compat --yes
    pennon segment remove large member-10001 -e compat --yes
}

# Takes the client programs, as paths in RELEASE.
store_caches() {
    clients=()
    for client in "${@/#/$release/}"; do
        cache=caches/$(basename "$(dirname "$client")" | sed s/bin/rust/)
        PENNON_TOKEN=$(<tokens/server) "$client" "$PENNON_URL" stream "$cache" >/dev/null &
        clients+=($!)
        eventually test -s "$cache"
    done
    api $compat/usage '{"flags": ["prerequisites"]}'
    eventually holds $compat/exposures/counts 'tostring | contains("split")'
    kill "${clients[@]}"
    wait "${clients[@]}" || true # They end by that signal.
    rm -f caches/*.*
}

save_and_stop() {
    eventually holds webhooks/audit/status '.delivered_version == .version'
    # A write to the event store also saves the checkpoints of webhooks.
    api $compat/events '{"events": [{"id": "error", "subject_key": "experiment-a-off-0", "metric": "errors"}]}'
    pennon backup backup
    pennon export -f export
    stop
    date +%s >recorded-at
    cp -r --sparse=always data stored
}

# What the release reads from the stored data.
note_stored() {
    for kind in environments flags settings applications metrics retentions $compat/{policies,segments,experiments} \
        tokens autopilots webhooks pending-changes; do
        note objects '{items}' "$kind?limit=1000"
    done
    note objects '{items}' 'audit?limit=1000&values=small'
    note objects '{items}' $compat/segments/large/history
    note objects '{digest, items}' "$compat/states?limit=1000"
    note objects '{digest, items}' environments/production/states
    for token in viewer editor approver admin expiring sign-in; do as=tokens/$token note objects . session; done
    as=tokens/browser note objects '{items}' $compat/evaluate '{"subject_key": "user-1"}'

    note events '{items: [.items[] | del(.cursor)]}' "$compat/events?limit=1000"
    note events '{items}' $compat/exposures/counts
    note events 'del(.warnings, .verdict.text)' $compat/experiments/experiment/results
    note events '{items: [.items[] | select(.last_used_at) |= {key, last_used_at} | del(.status, .single_variant)]}' $compat/usage
    note events '{delivered_version}' webhooks/audit/status

    # Without versions, which depend on how the flags got into a cluster.
    note assignments '{items: [.items[] | del(.hash, .changed_at, .policy_at, .config_at)]}' "$compat/states?limit=1000"
    note_subjects assignments '{items: [.items[] | del(.config_version)]}' $compat/evaluate
}

# How the release continues the unfinished work.
note_continuations() {
    # First, because each transcript is replayed alone, and results would count the rollout's new outcomes as unmatched.
    note experiment '{}' $compat/experiments/experiment:ship '{"variant": "on"}'
    note experiment 'del(.warnings, .verdict.text, .final_at)' $compat/experiments/experiment/results
    note_flag experiment experiment

    for step in 3 4; do
        note guarded-rollout '{}' $compat/events "$(rollout_events guarded "$guarded" $step "$healthy")"
        reaches "$guarded" ".step == $step and .held"
        note_progress guarded-rollout "$guarded"
        note_flag guarded-rollout guarded
    done
    note guarded-rollout '{}' "pending-changes/$guarded:cancel"
    note_progress guarded-rollout "$guarded"
    note_flag guarded-rollout guarded

    note aborted-rollouts '{}' "pending-changes/$paused:resume"
    note_progress aborted-rollouts "$paused"
    for rollout in "paused $paused" "by-query $by_query"; do
        note aborted-rollouts '{}' "pending-changes/${rollout#* }:cancel"
        note_progress aborted-rollouts "${rollout#* }"
        note_flag aborted-rollouts "${rollout% *}"
    done

    as=tokens/approver note approval '{}' "pending-changes/$requested:approve"
    reaches "$requested" '.state == "applied"'
    note_progress approval "$requested"
    note approval '{value}' environments/production/policies/approved
}

# Takes the files that only this release has.
write_archive() {
    rm -r data
    mv stored data
    tar -czSf "$archive" --owner=0 --group=0 data backup export caches config token tokens transcripts recorded-at "$@"
}
