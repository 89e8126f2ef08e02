# Stores the voter target. When the cluster shrinks, it returns only after the pods that go have lost their votes.
set -u

retry() {
    local failure=$1
    shift
    until "$@"; do
        if ((SECONDS >= DEADLINE_SECONDS)); then
            pennon cluster status
            echo "error: $failure; see Scale in docs/operations/deployment.md" >&2
            exit 1
        fi
        sleep 1
    done
}

# Tests a jq condition. The status command exits with 7 while any member is down, so only its output counts.
status() {
    pennon cluster status -o json | jq -en --arg set "$STATEFULSET" --argjson count "$VOTERS" '
        input
        | [range($count) | "\($set)-\(.)"] as $staying
        | ([.members[] | select(.voter) | .name] - $staying) as $leaving
        | ($staying - [.members[] | select(.voter and .answers) | .name]) as $missing
        | '"$1" >/dev/null
}

holds() { status ".leader != null and (.changing | not) and ($1)"; }

# Whether one of the first three pods has a DNS name.
has_pods() {
    local url
    for url in ${PENNON_URL//,/ }; do
        url=${url#*//}
        getent ahosts "${url%:*}" >/dev/null && return
    done
    return 1
}

# If no node says who the voters are, any pod beyond the new count may be one.
keeps_all_voters() {
    local first=${PENNON_URL%%,*} ordinal
    if status '.members != []'; then
        status '$leaving == []'
        return
    fi
    first=${first%:*}
    for ((ordinal = VOTERS; ordinal < 9; ordinal++)); do
        ! getent ahosts "$STATEFULSET-$ordinal.${first#*.}" >/dev/null || return 1
    done
}

# A node without a quorum still names the last leader.
has_leader() { status '.leader != null and .failure_tolerance >= 0'; }

# Argo CD runs this hook before the first installation too. A lookup can also fail for a moment.
if [[ $HOOK == pre-upgrade ]] && ! has_pods && sleep 3 && ! has_pods; then
    echo "no pod exists yet"
    exit 0
fi

# The pause outlasts an election.
if [[ $HOOK != post-install && $ALLOW_DEGRADED == true ]] && ! has_leader && sleep 5 && ! has_leader; then
    retry "the cluster has no leader, and a voter's pod would go" keeps_all_voters
    echo "warning: the cluster has no leader, so the voter target was not stored; upgrade again once it has one" >&2
    exit 0
fi

# Autopilot demotes unreachable voters first, which would leave a vote with a pod that goes.
retry "the cluster has no leader, or a pod that stays is not a reachable voter" holds '$leaving == [] or $missing == []'
# A rolling update stops a voter whether or not the others are up.
if [[ $HOOK == pre-upgrade && $ALLOW_DEGRADED != true ]]; then
    retry "the cluster cannot lose a voter now; repair it first, or set allowDegradedUpgrade=true" holds '.failure_tolerance >= 1'
fi
retry "the voter target could not be stored" pennon autopilot set --voters "$VOTERS" --remove-after "$REMOVE_AFTER"
retry "a pod that goes still has a vote" holds '$leaving == []'
