# Waits until a rolling update cannot stop the only relay that is ready. Kubernetes replaces the pod with the highest
# number whether or not the others are up.
set -u

# The Service lists only ready pods. It is new, so its name can take a moment to resolve.
readonly SETTLE_SECONDS=10

while true; do
    ready=$(getent ahosts "$SERVICE" | cut -d ' ' -f 1 | sort -u | wc -l)
    if ((ready >= 2)); then
        exit 0
    elif ((ready == 0 && SECONDS >= SETTLE_SECONDS)); then
        echo "no relay is ready, so the update stops none that serves"
        exit 0
    elif ((ready == 1 && SECONDS >= DEADLINE_SECONDS)); then
        echo "error: only one relay is ready, and the update could stop it; repair the others first, or set allowDegradedUpgrade=true" >&2
        exit 1
    fi
    sleep 1
done
