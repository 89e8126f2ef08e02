# The further steps that the recorders of 0.4.0 and later share. Source it after recording-0.3.sh.

# alert FLAG: a notification as Alertmanager sends it.
alert() { generate "{alerts: [{status: \"firing\", startsAt: \"2026-01-01T00:00:00Z\", labels: {alertname: \"Errors\", pennon_flag: \"$1\"}}]}"; }

# The next three take a name for their objects. They run twice: before the last snapshot, and in the log after it.
store_safeguards() {
    api changes "$(generate "[flag(\"held-$1\", \"alerted-$1\"; boolean; {})]")"
    pennon flag disable "held-$1" -e compat --hold --reason Incident
    as=tokens/on-call api $compat/alerts "$(alert "alerted-$1")"
    pennon flag enable "alerted-$1" -e compat
    echo '{"type": "object", "properties": {"size": {"type": "integer"}}}' >schema.json
    pennon flag create "pool-$1" --type object --variant 'small={"size": 10}' --schema schema.json
    pennon env put "strict-$1" --value '{"hold_disables": true, "protect_read_flags": true}'
    pennon webhook create "teams-$1" "$services/status/400" --teams -e "strict-$1"
    pennon flag enable "pool-$1" -e "strict-$1"
}

# The tags that `apply` sends when files adopt a manual change.
store_agreed() { api "changes?agreed=7,4294967295&base=1" "$(generate "[put(\"segment\"; \"agreed-$1\"; {})]")"; }

# An experiment with an erased subject, one pause that has ended, and one that has not.
store_pauses() {
    local key=paused-$1
    api changes "$(generate "[flag(\"$key\"; boolean; {})]")"
    pennon metric create "large-$1" --kind count --event purchase --above 100
    pennon experiment start "$key" -e compat --flag "$key" --control off --metric "orders,large-$1" "${@:2}"
    api $compat/events "$(generate "events(\"$key\"; \"$key\"; \"a\"; {on: 30, off: 20})")"
    pennon events erase --subject "$key-a-on-0"
    for action in disable enable disable; do pennon flag $action "$key" -e compat; done
}

# Its tag is that of the browser token's application, so only its visibility hides it.
store_visibility() {
    api changes "$(generate '[flag("hidden"; boolean; {})]')"
    pennon flag visibility hidden server-only
}

# as_client HOST PATH [CURL_OPTION...]: a request by the client of the service `shop` on that host.
as_client() {
    curl -fsS -H "Authorization: Bearer $(<"${as:-tokens/server}")" -H "Pennon-State-Format: $state_format" -A pennon-go/0.4.0 \
        -H "Pennon-Client-Instance: $1" -H 'Pennon-Usage: 2' -H 'Pennon-Service: shop' -H "Pennon-Host: $1" \
        "${@:3}" "$PENNON_URL/v1/$compat/$2"
}

# report HOST FLAG COUNTS
report() { as_client "$1" usage --json "$(generate "{flags: [], client: \"$1\", counts: ($3 | map(.flag = \"$2\"))}")"; }

store_clients() {
    api changes "$(generate '[flag("counted"; boolean; {})]')"
    as_client shop-polling 'snapshot?client=shop-polling'
    report shop-polling counted '[{result: "variant", name: "on", count: 912}, {result: "wrong_type", count: 7},
        {result: "missing_attribute", name: "email", count: 40}]'
    pennon token create --kind server -e compat --name retired >tokens/retired
    as=tokens/retired as_client shop-rejected 'snapshot?client=shop-rejected'
    pennon token revoke "$(api tokens | jq -r '.items[] | select(.value.name == "retired").key')"
}

# Sets `relay` and `relay_url`. It runs during later changes, so that its file has a whole excerpt and partial ones.
start_relay() {
    pennon token create --kind relay -e compat --name relay >tokens/relay
    "$release/bin/pennon" relay --name eu-1 --data relay --token-file tokens/relay --listen 127.0.0.1:0 2>relay.log &
    relay=$!
    eventually grep 'is listening' relay.log
    relay_url=http://$(grep 'is listening' relay.log | grep -om1 '127\.0\.0\.1:[0-9]*')
    eventually curl -fsS "$relay_url/readyz?for=stream"
}

at_relay() { PENNON_URL=$relay_url as=${as:-tokens/server} "$@"; }

note_and_kill_relay() {
    at_relay eventually holds $compat/snapshot ".digest == $(api $compat/snapshot | jq .digest)"
    at_relay as_client shop-relayed 'snapshot?client=shop-relayed'
    eventually holds $compat/clients 'any(.items[], .others[]; .id == "shop-relayed")'
    at_relay note relay '{digest, states}' "$compat/snapshot?consistency=stale"
    as=tokens/browser at_relay note relay '{items: [.items[] | {flag, variant}]}' \
        "$compat/evaluate?consistency=stale" '{"subject_key": "user-1"}'
    # A relay that stops cleanly leaves the cluster's list.
    kill -KILL $relay
    wait $relay 2>/dev/null || true
}

note_level_12() {
    for kind in $compat/{kill-switches,alerts,pauses} erasures; do note objects '{items}' "$kind"; done
    for place in in-snapshot in-log; do
        note alerts '{items}' $compat/alerts "$(alert alerted-$place)"
        note events '{variants: [.variants[] | {variant, subjects, metrics: [.metrics[] | {metric, sum}]}]}' \
            $compat/experiments/paused-$place/results
        note webhook-queues '{items: [.items[] | {id, event, version, body}]}' webhooks/teams-$place/deliveries
    done
    note usage '{series: [.series[] | del(.counts)]}' $compat/flags/counted/usage
    note usage '{items: [.items[] | {name, version, last_seen_at}]}' cluster/relays
}

has_canary_host() {
    for host in web-1 web-2; do report $host risky '[{result: "variant", name: "off", count: 1}]'; done
    holds "pending-changes/$canary" '.value.canary.is_serving'
}

# A canary reacts to a restart, so it gets a cluster of its own, in the directory `successor`. That cluster has replaced
# another one. Run it in the background.
record_successor() {
    trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
    local -x PENNON_TOKEN_FILE=tokens/successor
    local as=tokens/successor replaced
    # A successor keeps dialing this address, so it must not be one where another test's node can listen.
    peer_host=127.0.4.1 data=predecessor serve
    pennon token create --kind admin --token-file operator.token >tokens/successor
    pennon env put compat --value '{}'
    api changes "$(generate '[flag("risky", "pay"; boolean; {})]')"
    replaced=$(api cluster | jq -er .cluster_id)
    pennon backup of-predecessor
    stop

    pennon recover --backup of-predecessor --data successor --replace "$replaced" --disable compat/pay
    data=successor serve
    for host in web-1 web-2; do as_client $host "stream?client=$host" >/dev/null & done
    # The chosen host never reports the variant, so the rollout stays at this step.
    canary=$(start_rollout risky --canary 1 --steps 25,100 --every 5s --hold-max 7d)
    # From 0.6.0 on, a canary first waits a minute for reports.
    for _ in {1..4}; do eventually has_canary_host 2>/dev/null && break; done
    has_canary_host
    note successor '{items}' predecessors
    note successor '{items}' $compat/kill-switches
    pointer=/value/canary note canary '.value.canary | {services, hosts, exposed, attempts}' "pending-changes/$canary"
    pointer=/value/rollout note canary .value.rollout "pending-changes/$canary"
    stop
}

# The recorder defines `store_further NAME`, which stores what its release adds.
record_clusters() {
    start_services
    record_losses &
    losses=$!
    record_successor &
    successor=$!
    serve_with_services
    store_in_snapshot
    store_safeguards in-snapshot
    store_agreed in-snapshot
    store_pauses in-snapshot --until +14d
    store_further in-snapshot
    # A snapshot follows within 40 writes.
    for number in {1..40}; do api changes "$(generate "[put(\"segment\"; \"filler\"; {included: [\"$number\"]})]")"; done
    stop
    wait $losses
    wait $successor

    snapshot_every=100000 serve_with_services
    start_relay
    store_safeguards in-log
    store_agreed in-log
    store_pauses in-log --one-time
    store_further in-log
    store_visibility
    store_clients
    store_in_log
    note_and_kill_relay
    save_and_stop

    serve
    note_stored
    note_additions
    note_level_12
    note_continuations
    stop
}
