"""Idle traffic between three members, before and after many sidecar relays have run: `scripts/bench sidecars --help`."""

import argparse
import re
import tempfile
import time
from pathlib import Path

from rig.cluster import Cluster
from rig.processes import run

# Members exchange their rosters every two seconds, and pass on what they learn.
SETTLE_SECONDS = 10


def peer_bytes(cluster: Cluster) -> dict[str, int]:
    """The TCP payload of each connection to a peer port so far, in both directions."""
    sources = " or ".join(f"src {address}" for address in cluster.peers.values())
    options = "--tcp --info --numeric --oneline --no-header state established"
    found = {}
    for line in run("ss", *options.split(), sources).stdout.splitlines():
        addresses = " ".join(line.split()[2:4])
        counters = re.findall(r"bytes_(?:acked|received):(\d+)", line)
        found[addresses] = sum(map(int, counters))
    return found


def idle_bytes_per_second(cluster: Cluster, seconds: int) -> float:
    time.sleep(SETTLE_SECONDS)
    began = time.monotonic()
    before = peer_bytes(cluster)
    after = dict(before)
    # The kernel drops the counters of a closed connection, so keep its last sample.
    for _ in range(seconds):
        time.sleep(1)
        after |= peer_bytes(cluster)
    return (sum(after.values()) - sum(before.values())) / (time.monotonic() - began)


def run_sidecar(cluster: Cluster, number: int, version: int) -> None:
    """Reports a relay with one client, and then that the client has left and the relay has stopped."""
    name = f"shop-7d9f8b6c5-{number:05}"
    node = cluster.seeds[number % len(cluster.seeds)]
    began_ms = time.time_ns() // 1_000_000
    client = {"id": name, "instance": f"{number:016x}", "reads_format_2": True}
    relay_run = 2**63 + number
    for sequence, has_stopped in enumerate((False, True), 1):
        session = {
            "run": relay_run,
            "began_ms": began_ms,
            "seen_ms": time.time_ns() // 1_000_000,
            "presence": "Left" if has_stopped else "Streaming",
            "version": version,
            "profile": {
                "credential": "None",
                "service": "shop",
                "host": name,
                "reports_counts": True,
            },
        }
        receipts = {
            "connected": [] if has_stopped else [(version, 1)],
            "gone_ms": [],
            "named": [],
            "unnamed": 0,
            "bound_ms": 0,
        }
        report = {
            "name": name,
            "run": relay_run,
            "sequence": sequence,
            "version": version,
            "has_stopped": has_stopped,
            "receipts": {cluster.environment: receipts},
            "sessions": [((cluster.environment, client), session)],
            "has_more_sessions": False,
            "usage": [],
        }
        status, body = cluster.request("POST", "/v1/relay:report", report, node=node)
        assert status == 204, body


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench sidecars", description=__doc__)
    parser.add_argument("--starts", type=int, default=2_000)
    parser.add_argument("--seconds", type=int, default=30, help="of each measurement")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), 3) as cluster:
        version = cluster.flag("checkout")
        before = idle_bytes_per_second(cluster, options.seconds)
        print(f"before: {before / 1e3:.1f} kB/s")
        for number in range(options.starts):
            run_sidecar(cluster, number, version)
        after = idle_bytes_per_second(cluster, options.seconds)
        print(f"after {options.starts} sidecar starts: {after / 1e3:.1f} kB/s")
        print(f"ratio: {after / before:.2f}")


if __name__ == "__main__":
    main()
