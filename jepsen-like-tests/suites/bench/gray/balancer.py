"""HAProxy in TCP mode in front of the nodes, with the health check of the manual."""

import socket
import subprocess

from bench.gray.lan import API_PORT, HERE
from bench.gray.systems import System
from rig.processes import until

CONFIGURATION = """
defaults
    mode tcp
    timeout connect 1s
    timeout check 1s
    timeout client 1h
    timeout server 1h
    option redispatch 1
listen nodes
    bind {here}:{port}
    balance roundrobin
    option httpchk GET {path}
    default-server check inter 1s fall 1 rise 1
"""


def start(system: System) -> str:
    """Returns its URL. It ends with the trial's namespaces."""
    text = CONFIGURATION.format(here=HERE, port=API_PORT, path=system.health_path)
    text += "".join(f"    server {host.name} {host.api}\n" for host in system.hosts)
    file = system.folder / "haproxy.cfg"
    file.write_text(text)
    subprocess.Popen(["haproxy", "-f", file])
    until(lambda: socket.create_connection((HERE, API_PORT), 1)).close()
    return f"http://{HERE}:{API_PORT}"
