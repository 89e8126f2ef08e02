# Work that an upgrade interrupts, in a cluster of its own. Source it after recording.sh.
# tests/released/unfinished.rs repeats what each `continue_` function does.

# post_batch NAME CONVERSIONS [COMMAND...]: 50 subjects for the smaller variant of the rollout. COMMAND replaces `api`.
post_batch() {
    local send=("${@:3}")
    "${send[@]:-api}" $compat/events "$(rollout_events mid-step "$mid_step" "$1" "$2")"
}

# A step needs 100 subjects for each variant. This leaves the second step with 50.
store_mid_step() {
    pennon metric create purchase --kind conversion
    pennon flag create mid-step
    mid_step=$(start_rollout mid-step --steps 25,50,80,100 --every 1s --guard purchase --min-subjects 100)
    reaches "$mid_step" '.step == 1'
    for batch in a b; do post_batch $batch '{on: 40, off: 20}'; done
    reaches "$mid_step" '.step == 2'
    post_batch c '{on: 40, off: 20}'
    reaches "$mid_step" '.step == 2 and .held'
}

# One batch completes the step only if the subjects from before the restart still count.
continue_healthy() {
    note_progress mid-step-healthy "$mid_step"
    note mid-step-healthy 'del(.items[].text)' "pending-changes/$mid_step/guards"
    note_flag mid-step-healthy mid-step
    post_batch d '{on: 40, off: 20}' note mid-step-healthy '{}'
    reaches "$mid_step" '.step == 3 and .held'
    note_progress mid-step-healthy "$mid_step"
    note_flag mid-step-healthy mid-step
}

# One request, because a guard that judged only a part of it could take the next step first.
continue_harmful() {
    note mid-step-harmful '{}' $compat/events "$(for batch in d e f; do
        rollout_events mid-step "$mid_step" $batch '{on: 0, off: 60}'
    done | jq -sc '{events: map(.events[])}')"
    reaches "$mid_step" '.state == "rolled_back"'
    note_progress mid-step-harmful "$mid_step"
    note_flag mid-step-harmful mid-step
}

in_all_environments() { env -u PENNON_ENV "$release/bin/pennon" "$@"; }

# edit_file FLAG FILTER
edit_file() {
    local file=unfinished/files/environments/compat/policies/$1.json
    jq "$2" "$file" >edited.json
    mv edited.json "$file"
}

# After the export, each flag is edited in its file, in the cluster, or in both.
store_edited_export() {
    local flag number
    api changes "$(generate '[flag("in-file", "in-cluster", "merged", "conflicting", "killed", "trimmed"; boolean; {rules: [
        on_if(clause("country"; "in"; ["DE"])) + {id: "country"}, on_if(clause("plan"; "in"; ["pro"])) + {id: "plan"}]})]')"
    # The exported value of `trimmed` comes from an apply, which the history keeps beyond its retention.
    in_all_environments export -f unfinished/files
    edit_file trimmed '.rules[0].when[0].values = ["AT"]'
    in_all_environments apply -f unfinished/files --yes
    in_all_environments export -f unfinished/files

    for flag in in-file merged conflicting killed trimmed; do edit_file $flag '.rules[0].when[0].values = ["FR"]'; done
    for flag in in-cluster merged; do pennon rule edit $flag plan --when 'plan in team'; done
    pennon rule edit conflicting country --when 'country in US'
    pennon flag disable killed --reason Incident
    pennon setting put history --force --value '{"per_object": 10}'
    for number in {1..11}; do pennon rule edit trimmed plan --when "plan in team-$number"; done
    holds $compat/policies/trimmed/history '.trimmed | length > 0'
}

# conflicts COMMAND...: it must exit with 4.
conflicts() {
    local status=0
    "$@" || status=$?
    ((status == 4))
}

continue_apply() {
    conflicts in_all_environments apply -f unfinished/files --yes
    in_all_environments apply -f unfinished/files --yes --keep
    note applied-edits '{items: [.items[] | {key, value}]}' $compat/policies
}

continue_export() {
    cp -r unfinished/files unfinished/exported-again
    conflicts in_all_environments export -f unfinished/exported-again
}

# Writes the directory `unfinished`. Run it in the background.
record_unfinished() {
    trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
    local -x PENNON_TOKEN_FILE=unfinished/token PENNON_ENV=compat
    local as=unfinished/token continuation
    mkdir unfinished
    data=unfinished-data serve
    pennon token create --kind admin --name author --token-file operator.token >unfinished/token
    pennon env put compat --value '{}'
    store_mid_step
    store_edited_export
    stop
    date +%s >unfinished/recorded-at
    mv unfinished-data unfinished/data

    for continuation in healthy harmful apply export; do
        cp -r --sparse=always unfinished/data unfinished-$continuation
        data=unfinished-$continuation serve
        continue_$continuation
        stop
    done
}
