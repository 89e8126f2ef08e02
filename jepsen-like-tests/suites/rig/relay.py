"""A real relay in front of a cluster."""

import contextlib
import http.client

from rig.cluster import Cluster
from rig.processes import PENNON, Server, free_addresses, until


def readiness(address: str) -> int:
    connection = http.client.HTTPConnection(address, timeout=5)
    with contextlib.closing(connection):
        connection.request("GET", "/readyz?for=stream")
        return connection.getresponse().status


def relay(
    cluster: Cluster, name: str, token: str, options: str = ""
) -> tuple[Server, str]:
    """Starts a relay, and returns it with its address once it is ready and the cluster lists it."""
    (address,) = free_addresses(1)
    (cluster.folder / f"{name}.token").write_text(token)
    line = f"relay --name {name} --data {name} --token-file {name}.token --listen {address} {options}"
    environ = {
        key: value for key, value in cluster.environ.items() if key != "PENNON_TOKEN"
    }
    server = Server(cluster.folder / f"{name}.log", PENNON, *line.split(), env=environ)
    until(
        lambda: (
            name in [one["name"] for one in cluster.call("cluster/relays")["items"]]
        ),
        True,
    )
    until(lambda: readiness(address), 200)
    return server, address
