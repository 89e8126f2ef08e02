#!/bin/sh
# Installs and starts the Pennon node of this folder. Run it as root.
# With --renew, it replaces only the certificate and key of the installed node.
set -eu
cd "$(dirname "$0")"
fail() { echo "error: $*" >&2 && exit 1; }

[ $# = 0 ] || [ "$*" = --renew ] || fail "usage: install [--renew]"
[ "$(id -u)" = 0 ] || fail "run this as root"
[ -d /run/systemd/system ] || fail "this machine does not run systemd"

address=$(sed -n 's/^listen = "\(.*\):[0-9]*"$/\1/p' node.toml | tr -d '[]')
if [ "$address" != 0.0.0.0 ] && found=$(ip -o address show to "$address" 2>/dev/null) && [ -z "$found" ]; then
    fail "this folder is for $address, which is not an address of this machine; nothing was installed"
fi

# The CA or the token may have been replaced since the installation.
is_same_cluster() { cmp -s ca.pem /etc/pennon/ca.pem || cmp -s operator.token /etc/pennon/operator.token; }
is_same_node() { grep -qsxF "$(grep '^name' node.toml)" /etc/pennon/node.toml; }

if [ "$*" = --renew ]; then
    is_same_node || fail "the node of this folder is not installed here; nothing was changed"
    # During a change of the CA, the installed file has two.
    tr -d '\r\n' </etc/pennon/ca.pem | grep -qF -e "$(tr -d '\r\n' <ca.pem)" ||
        fail "the installed node does not trust the CA of this folder; nothing was changed"
    install -m 644 node.pem /etc/pennon/node.pem.new
    install -m 640 -g pennon node.key /etc/pennon/node.key.new
    mv /etc/pennon/node.key.new /etc/pennon/node.key
    mv /etc/pennon/node.pem.new /etc/pennon/node.pem
    echo "the certificate is replaced; a running node loads it within 30 seconds"
    systemctl is-active --quiet pennon || echo "the node is not running; to start it: systemctl start pennon"
    exit 0
fi

if [ -e /etc/pennon/node.toml ]; then
    if ! is_same_cluster || ! is_same_node; then
        fail "/etc/pennon is not from this folder; nothing was changed. To discard that node, stop it and move /etc/pennon and /var/lib/pennon away"
    fi
    echo "this node is already installed; its binary, settings and certificates are kept. To replace the certificate, add --renew"
else
    binary=/usr/local/bin/pennon
    install -D pennon $binary.new
    if ! $binary.new --version; then
        rm $binary.new
        fail "$PWD/pennon does not run on this machine; replace it with a build for $(uname -sm)"
    fi
    mv $binary.new $binary
    id pennon >/dev/null 2>&1 || useradd --system --user-group --shell /usr/sbin/nologin pennon
    install -m 644 pennon.service /etc/systemd/system/
    install -D -m 644 -t /etc/pennon ca.pem node.pem
    # Only --renew puts this script into a folder that lacks the schedule.
    if [ -e backup.env ]; then
        install -m 644 backup.env /etc/pennon
        install -m 644 pennon-backup.service pennon-backup.timer /etc/systemd/system/
        systemctl enable --quiet --now pennon-backup.timer
    fi
    # node.toml comes last, because it marks a finished installation.
    install -m 640 -g pennon -t /etc/pennon operator.token node.key node.toml
fi
systemctl daemon-reload
systemctl enable --quiet pennon
systemctl start pennon || fail "the node did not start: $(systemctl show --value -p StatusText pennon)"
echo "the node is running; systemctl status pennon says what it waits for"
