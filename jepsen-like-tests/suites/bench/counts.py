"""What evaluation counts cost one node that gets the reports of a whole fleet: `scripts/bench counts --help`."""

import argparse
import json
import os
import tempfile
import time
from pathlib import Path

from rig.cluster import Cluster
from rig.documents import BOOLEAN, ON, put

ENV = "environments/production"


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_mib(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) >> 10


def report(service: int, reads: int, flags: int) -> bytes:
    """A service's flags overlap those of the next, and each has served both variants."""
    keys = (f"team.flag-{(service * reads // 2 + n) % flags}" for n in range(reads))
    counts = [
        {"flag": key, "result": "variant", "name": variant, "count": 912}
        for key in keys
        for variant in ("on", "off")
    ]
    return json.dumps({"flags": [], "counts": counts}).encode()


def send_minute(cluster: Cluster, reports: list[bytes], clients: int) -> None:
    """Each client reports once, on a new connection."""
    began = time.monotonic()
    for client in range(clients):
        time.sleep(max(0, began + 60 * client / clients - time.monotonic()))
        service = client % len(reports)
        headers = {"Content-Type": "application/json", "Pennon-Service": f"s{service}"}
        connection = cluster.connect("n1")
        connection.request("POST", f"/v1/{ENV}/usage", reports[service], headers)
        assert connection.getresponse().status == 204
        connection.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument("--services", type=int, default=100)
    parser.add_argument("--flags", type=int, default=10_000)
    parser.add_argument("--reads", type=int, default=200, help="flags per service")
    parser.add_argument("--minutes", type=int, default=2)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), 3) as cluster:
        keys = [f"team.flag-{n}" for n in range(options.flags)]
        for start in range(0, len(keys), 500):
            part = keys[start : start + 500]
            cluster.write(*(put("flag", key, BOOLEAN) for key in part))
            cluster.write(*(put("policy", key, ON) for key in part))
        reports = [
            report(n, options.reads, options.flags) for n in range(options.services)
        ]
        pid = cluster.running["n1"].process.pid
        began, cpu, memory = time.monotonic(), cpu_seconds(pid), resident_mib(pid)
        for _ in range(options.minutes):
            send_minute(cluster, reports, options.clients)
        seconds = time.monotonic() - began
        print(f"{options.minutes * options.clients} reports in {seconds:.0f} s")
        print(
            f"{(cpu_seconds(pid) - cpu) / seconds:.3f} cores, with the idle node's own"
        )
        print(f"{resident_mib(pid) - memory} MiB more resident memory")
        for path in ("flags/team.flag-0/usage", "usage"):
            began = time.monotonic()
            cluster.call(f"{ENV}/{path}")
            print(f"GET {path}: {1000 * (time.monotonic() - began):.0f} ms")


if __name__ == "__main__":
    main()
