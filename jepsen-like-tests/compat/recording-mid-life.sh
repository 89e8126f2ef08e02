# Policies in the middle of their life, in a cluster of their own. Source it after recording.sh.
# tests/released/mid_life.rs repeats the commands of each `note_` function, and compares who gets which variant.
. "$here/audience.sh"
running=(running-{default,guarded,rule,guarded-rule,continued,guarded-continued,on-disabled,first,edited})

create_live() {
    pennon flag create "$1"
    pennon flag rollout "$1" "on=$2"
    pennon flag enable "$1"
}

create_with_rule() {
    pennon flag create "$1"
    pennon rule add "$1" --id germany --when 'country in DE' --serve on=5
    pennon flag enable "$1"
}

create_with_three_variants() {
    pennon flag create "$1" --type string --variant none=none --variant v1=v1 --variant v2=v2 --off-variant none
}

# roll_out FLAG [OPTION...]: leaves it at 20%. A guarded rollout changes its shape above 50%, so a step lies on each side.
roll_out() {
    local key
    key=$(start_rollout "$@" --steps 20,40,70,100 --every 1d)
    reaches "$key" '.step == 1'
    [[ $1 != running-* ]] || echo "$key" >>mid-life/running
}

# Starts a rollout of each kind, on flags whose keys begin with $1.
start_each_kind() {
    create_live "$1-default" 0
    roll_out "$1-default"
    create_live "$1-guarded" 0
    roll_out "$1-guarded" --guard purchase
    create_with_rule "$1-rule"
    roll_out "$1-rule" --rule germany
    create_with_rule "$1-guarded-rule"
    roll_out "$1-guarded-rule" --rule germany --guard purchase
    create_live "$1-continued" 10
    roll_out "$1-continued"
    create_live "$1-guarded-continued" 10
    roll_out "$1-guarded-continued" --guard purchase

    create_with_three_variants "$1-on-disabled"
    pennon flag rollout "$1-on-disabled" v1=100
    pennon flag enable "$1-on-disabled"
    pennon flag disable "$1-on-disabled"
    roll_out "$1-on-disabled" --variant v2

    # This flag has no policy before its rollout.
    pennon flag create "$1-first"
    roll_out "$1-first"

    create_live "$1-edited" 0
    roll_out "$1-edited"
    pennon flag target "$1-edited" user-1 user-2 user-3 --serve on
}

store_rollouts_in_each_state() {
    local state flag
    for state in running kept cancelled; do start_each_kind $state; done
    for flag in "${running[@]/running/kept}"; do pennon rollout cancel "$flag" --keep; done
    for flag in "${running[@]/running/cancelled}"; do pennon rollout cancel "$flag"; done
    pennon flag create finished
    reaches "$(start_rollout finished --steps 50,100 --every 1s)" '.state == "applied"'
}

store_disables() {
    local flag
    for flag in early-disable{,-held,-targeted} enabled-then-disabled chosen-never-enabled no-policy; do pennon flag create $flag; done
    create_with_three_variants early-disable-three-variants
    for flag in early-disable{,-targeted,-three-variants}; do pennon flag disable $flag; done
    pennon flag disable early-disable-held --hold --reason 'Not ready'
    pennon flag target early-disable-targeted user-1 --serve on
    pennon flag enable enabled-then-disabled
    pennon flag disable enabled-then-disabled
    pennon flag rollout chosen-never-enabled on=100
}

# store_waiting PREFIX OPTION...: defers edits with those options, and lists their keys in mid-life/PREFIX.
store_waiting() {
    pennon flag create "$1-launch"
    pennon flag create "$1-early-disable"
    pennon flag disable "$1-early-disable"
    create_live "$1-percentage" 10
    create_live "$1-rule" 10
    create_live "$1-rollout" 0
    {
        defer flag enable "$1-launch" "${@:2}"
        defer flag enable "$1-early-disable" "${@:2}"
        defer flag rollout "$1-percentage" on=50 "${@:2}"
        defer rule add "$1-rule" --when 'country in DE' --serve on=50 "${@:2}"
        start_rollout "$1-rollout" --steps 20,100 --every 1d "${@:2}"
    } >"mid-life/$1"
    # The waiting rule must be merged with this edit.
    pennon flag target "$1-rule" user-1 --serve on
}

note_assignments() { assignments >"mid-life/$1.json"; }
each_running() { for flag in "${running[@]}"; do pennon rollout "$@" "$flag"; done; }

note_advances() {
    for percent in 40 70 100; do
        each_running advance
        note_assignments "at-$percent"
    done
}

note_cancels() {
    each_running cancel
    note_assignments cancelled
}

note_enables() {
    for flag in early-disable{,-targeted} enabled-then-disabled chosen-never-enabled no-policy; do pennon flag enable $flag; done
    note_assignments enabled
}

# The test moves the clock instead.
note_schedules() {
    for key in $(<mid-life/scheduled); do pennon pending move "$key" --at +3s; done
    for key in $(<mid-life/scheduled); do reaches "$key" '.state == "applied" or .step == 1'; done
    note_assignments due
}

note_approvals() {
    for key in $(<mid-life/requested); do
        pennon pending approve "$key" --yes --token-file mid-life/approver
        reaches "$key" '.state == "applied" or .step == 1'
    done
    note_assignments approved
}

# Writes the directory `mid-life`. Its node takes no snapshot, so the log has every command. Run it in the background.
record_mid_life() {
    trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
    local -x PENNON_TOKEN_FILE=mid-life/token PENNON_ENV=compat
    local as=mid-life/token snapshot_every=100000 continuation
    mkdir mid-life
    data=mid-life-data serve
    pennon token create --kind admin --name author --token-file operator.token >mid-life/token
    pennon env put compat --value '{}'
    pennon token create --role approver -e compat --name approver --token-file operator.token >mid-life/approver
    pennon metric create purchase --kind conversion
    store_rollouts_in_each_state
    store_disables
    store_waiting scheduled --at +30m
    store_waiting requested --request-approval
    audience >mid-life/subjects.json
    note_assignments stored
    note mid-life '{items}' "$compat/policies?limit=1000"
    note mid-life '{items}' 'pending-changes?limit=1000'
    pennon backup mid-life/backup
    env -u PENNON_ENV "$release/bin/pennon" export -f mid-life/export
    stop
    date +%s >mid-life/recorded-at
    mv mid-life-data mid-life/data

    for continuation in advances cancels enables schedules approvals; do
        cp -r --sparse=always mid-life/data mid-life-$continuation
        data=mid-life-$continuation serve
        note_$continuation
        stop
    done
}
