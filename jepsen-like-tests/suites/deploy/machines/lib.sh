# Shared by the scripts that are process 1 of a box.
set -eu

# Usage: within SECONDS COMMAND...
within() {
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { "$@"; return; }
        sleep 1
    done
}

start() { "$@" >>"/lab/logs/$HOSTNAME-$1.log" 2>&1 & }

bridge() {
    # Without its own MAC address, a bridge changes it as ports come and go.
    ip link add br0 address 02:00:00:00:00:01 type bridge
    ip address add 10.0.0.254/24 dev br0
    ip link set br0 up
}

# The box and all its processes end when its input closes, so none outlives the tests.
ready() {
    touch /lab/ready
    cat
}
