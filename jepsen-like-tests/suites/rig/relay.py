"""A real relay in front of a cluster."""

import urllib.request

from rig.cluster import Cluster
from rig.processes import PENNON, Server, free_addresses, until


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
    scheme = "https" if "--tls-cert" in options else "http"
    direct = urllib.request.build_opener(
        urllib.request.ProxyHandler({}),
        urllib.request.HTTPSHandler(context=cluster.tls),
    )
    until(lambda: direct.open(f"{scheme}://{address}/readyz?for=stream")).close()
    return server, address
