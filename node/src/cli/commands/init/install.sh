#!/bin/sh
# Installs and starts the Pennon node of this folder. Run it as root.
set -eu
cd "$(dirname "$0")"
fail() { echo "error: $*" >&2 && exit 1; }

[ "$(id -u)" = 0 ] || fail "run this as root"
[ -d /run/systemd/system ] || fail "this machine does not run systemd"

if [ -e /etc/pennon/node.toml ]; then
    if ! cmp -s ca.pem /etc/pennon/ca.pem || ! grep -qxF "$(grep '^name' node.toml)" /etc/pennon/node.toml; then
        fail "another node is installed here; to replace it, stop it and move /etc/pennon and /var/lib/pennon away"
    fi
    echo "this node is already installed; its binary, settings and certificates are kept"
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
    # node.toml comes last, because it marks a finished installation.
    install -m 640 -g pennon -t /etc/pennon operator.token node.key node.toml
fi
systemctl daemon-reload
systemctl enable --quiet pennon
systemctl start pennon || fail "the node did not start: $(systemctl show --value -p StatusText pennon)"
echo "the node is running; systemctl status pennon says what it waits for"
