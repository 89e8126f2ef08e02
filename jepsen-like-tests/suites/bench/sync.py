"""Cost of the records of applied files: `scripts/bench sync --help`."""

import argparse
import json
import statistics
import time
from pathlib import Path

from bench.scale import POLICY, cluster, milliseconds, switch, timed
from rig.cluster import Cluster
from rig.documents import BOOLEAN

ROUNDS = 5
SWITCHES = 100


def resident_mib(c: Cluster) -> int:
    status = Path(f"/proc/{c.running['n1'].process.pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) >> 10


def fill(c: Cluster, flags: int, ids: int) -> None:
    files = c.folder / "files"
    c.cli("flag create f")
    switch(c, "enable")
    c.cli("export -f files")
    for folder, value in (("flags", BOOLEAN), ("environments/e/policies", POLICY)):
        for n in range(flags):
            (files / folder / f"flag-{n}.json").write_text(json.dumps(value))
    (files / "environments/e/segments").mkdir()
    members = {"included": [f"user-{n}" for n in range(ids)]}
    (files / "environments/e/segments/s.json").write_text(json.dumps(members))
    timed(c, "apply -f files --yes")
    timed(c, "export -f files --name bench")


def measure(flags: int, ids: int, job: str) -> None:
    with cluster() as c:
        fill(c, flags, ids)
        print(job)
        print("  first run:", timed(c, job))
        version = c.call("environments")["version"]
        print("  without changes:", "; ".join(timed(c, job) for _ in range(ROUNDS)))
        if c.call("environments")["version"] != version:
            raise AssertionError("a run without changes has written")
        # The allocator returns free pages after a while.
        time.sleep(12)
        print(f"  resident memory of a node: {resident_mib(c)} MiB")
        disables = []
        for _ in range(SWITCHES):
            disables.append(milliseconds(switch, c, "disable", "?ack=applied"))
            switch(c, "enable")
        print(f"  kill switch, median: {statistics.median(disables):.2f} ms")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="scripts/bench sync", description="Needs GNU time."
    )
    parser.add_argument("--flags", type=int, default=10_000)
    parser.add_argument("--ids", type=int, default=700_000, help="ids in the segment")
    settings = parser.parse_args()
    measure(settings.flags, settings.ids, "apply -f files --yes --keep")
    measure(settings.flags, settings.ids, "sync -f files --yes")
