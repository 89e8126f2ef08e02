# Rollouts at every kind of step, and synced files, each in a cluster of its own. Source it after recording-unfinished.sh.

# start_kind KIND FLAG [OPTION...]: prepares the flag, starts a rollout, and prints its key.
start_kind() {
    local options=()
    case $1 in
    *rule) create_with_rule "$2" && options+=(--rule germany) ;;
    *continued) create_live "$2" 10 ;;
    *was-off) create_live "$2" 10 && pennon flag disable "$2" ;;
    *first) pennon flag create "$2" ;;
    *by-org) create_live "$2" 0 && options+=(--bucket-by org) ;;
    *) create_live "$2" 0 ;;
    esac >&2
    [[ $1 != guarded-* ]] || options+=(--guard purchase)
    start_rollout "$2" --steps 20,40,70,100 --every 1d "${options[@]}" "${@:3}"
}

# start_at STEP KIND FLAG [OPTION...]
start_at() {
    local key step
    key=$(start_kind "${@:2}")
    reaches "$key" '.step == 1'
    for ((step = 2; step <= $1; step++)); do
        pennon rollout advance "$3"
        reaches "$key" ".step == $step"
    done
}

store_steps() {
    local kind
    for kind in {,guarded-}{default,rule,continued,was-off,first,by-org}; do
        start_at 1 $kind "at-20-$kind"
        start_at 3 $kind "at-70-$kind"
        [[ $kind != guarded-* ]] || start_at 4 $kind "at-100-$kind"
    done
    for kind in {,guarded-}{default,rule,was-off}; do
        start_kind $kind "scheduled-$kind" --at +7d
        start_at 2 $kind "paused-$kind"
        pennon rollout pause "paused-$kind"
        start_at 2 $kind "suspended-$kind"
        pennon flag disable "suspended-$kind" --reason Incident
    done
}

canaries=(past-canary guarded-past-canary guarded-canary-was-off)

all_canaries_serve() {
    local host flag
    for host in web-{1..4}; do
        for flag in "${canaries[@]}"; do report "$host" "$flag" '[{result: "variant", name: "off", count: 1}]'; done
    done
    holds 'pending-changes?limit=1000' '[.items[] | select(.value.canary.is_serving)] | length == 3'
}

# Each canary gets a host. The first two then leave their canary step, and the last one stays there.
store_canaries() {
    # A host must have been up for one interval, or for five minutes.
    local every=30s host flag
    for host in web-{1..4}; do as_client "$host" "stream?client=$host" >/dev/null & done
    create_live past-canary 0
    pennon flag create guarded-past-canary
    pennon rule add guarded-past-canary --id germany --when 'country in DE' --serve off
    pennon flag enable guarded-past-canary
    pennon flag create guarded-canary-was-off
    pennon flag disable guarded-canary-was-off
    start_rollout past-canary --canary 1 --steps 20,40,70,100 --every $every
    for flag in "${canaries[@]:1}"; do start_rollout "$flag" --canary 1 --steps 20,40,70,100 --every $every --guard purchase; done
    # A canary first waits a minute for reports.
    for _ in {1..4}; do eventually all_canaries_serve 2>/dev/null && break; done
    all_canaries_serve
    for flag in "${canaries[@]:0:2}"; do pennon rollout advance "$flag"; done
    # Without a guard, it would take its next step by itself.
    pennon rollout pause past-canary
}

# Writes the directory `steps`. Run it in the background.
record_steps() {
    trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
    local -x PENNON_TOKEN_FILE=steps/token PENNON_ENV=compat
    local as=steps/token snapshot_every=150
    audience() { jq -nc '[range(300) | {subject_key: "user-\(.)", attributes: {country: ["DE", "FR"][. % 2], org: "org-\(. / 3 | floor)"}}]'; }
    mkdir steps
    data=steps-data serve
    pennon token create --kind admin --name author --token-file operator.token >steps/token
    pennon env put compat --value '{}'
    pennon metric create purchase --kind conversion
    store_steps
    store_canaries
    audience >steps/subjects.json
    assignments >steps/stored.json
    # After a restart, the leader withdraws the variant from a canary's host that is gone.
    for flag in $(api "flags?limit=1000" | jq -r '.items[].key | select(. != "guarded-canary-was-off")'); do
        note steps '{value}' "$compat/policies/$flag"
    done
    api 'pending-changes?limit=1000' >steps/pending-changes.json
    pennon backup steps/backup
    stop
    date +%s >steps/recorded-at
    mv steps-data steps/data
}

# edit_synced DIRECTORY FLAG COUNTRY
edit_synced() {
    local file=synced/$1/environments/compat/policies/$2.json
    jq ".rules[0].when[0].values = [\"$3\"]" "$file" >synced-edit.json
    mv synced-edit.json "$file"
}

# `shop` is synced under its name, and `shared` is applied. The same edits follow in both.
store_synced() {
    local directory flag number
    pennon setting put history --force --value '{"per_object": 10}'
    for directory in shop shared; do
        api changes "$(generate "[flag(\"$directory-\" + (\"in-file\", \"in-cluster\", \"merged\", \"killed\", \"trimmed\", \"removed\"); boolean; {rules: [
            on_if(clause(\"country\"; \"in\"; [\"DE\"])) + {id: \"country\"}, on_if(clause(\"plan\"; \"in\"; [\"pro\"])) + {id: \"plan\"}]})]")"
    done
    in_all_environments export -f synced/shop --name shop
    in_all_environments export -f synced/shared
    find synced/shop -name 'shared-*' -delete
    find synced/shared -name 'shop-*' -delete
    for directory in shop shared; do
        for flag in in-file merged killed trimmed; do edit_synced $directory $directory-$flag AT; done
    done
    in_all_environments sync -f synced/shop --yes --reason 'Commit 1'
    in_all_environments apply -f synced/shared --yes --reason 'Commit 1'

    for directory in shop shared; do
        for flag in in-file merged killed trimmed; do edit_synced $directory $directory-$flag FR; done
        for flag in in-cluster merged; do pennon rule edit $directory-$flag plan --when 'plan in team'; done
        pennon flag disable $directory-killed --hold --reason Incident
        for number in {1..11}; do pennon rule edit $directory-trimmed plan --when "plan in team-$number"; done
    done
    find synced/shop -name shop-removed.json -delete
}

# Writes the directory `synced`. Run it in the background.
record_synced() {
    trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
    local -x PENNON_TOKEN_FILE=synced/token PENNON_ENV=compat
    local as=synced/token
    mkdir synced
    data=synced-data serve
    pennon token create --kind admin --name author --token-file operator.token >synced/token
    pennon env put compat --value '{}'
    store_synced
    pennon backup synced/backup
    stop
    date +%s >synced/recorded-at
    cp -r --sparse=always synced-data synced/data

    data=synced-data serve
    in_all_environments sync -f synced/shop --prune --yes
    in_all_environments apply -f synced/shared --keep --yes
    note synced '{items: [.items[] | {key, value}]}' $compat/policies
    stop
}
