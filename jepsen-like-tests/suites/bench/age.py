"""What a node costs by the number of changes in its history: `scripts/bench age --help`."""

import argparse
import json
import os
import random
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from bench.scale import timed
from rig.cluster import Cluster
from rig.documents import BOOLEAN, Document, put, when
from rig.processes import until

FLAGS = 300
ENVIRONMENTS = ["production", "dev", "test", "staging", "canary", "demo"]
CHANGES_PER_SET = 50
ROUNDS = 9
# jemalloc returns freed pages within about ten seconds.
IDLE_SECONDS = 20
# The values of a policy's clause, for each size.
SIZES = {"small": 3, "3KB": 150}


def policy(values: int) -> Document:
    accounts = [f"account-{random.randrange(10**9):09}" for _ in range(values)]
    return when("account", "in", *accounts)


def grow(c: Cluster, changes: int, values: int) -> None:
    places = [(f"flag-{n}", name) for n in range(FLAGS) for name in ENVIRONMENTS]
    for _ in range(changes // CHANGES_PER_SET):
        chosen = random.sample(places, CHANGES_PER_SET)
        c.call(
            "changes",
            [put("policy", key, policy(values), name) for key, name in chosen],
        )


def pid(c: Cluster, node: str) -> int:
    return c.running[node].process.pid


def memory_mib(c: Cluster, node: str, field: str = "VmRSS") -> int:
    status = Path(f"/proc/{pid(c, node)}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) >> 10


def cpu_seconds(c: Cluster, node: str) -> float:
    fields = Path(f"/proc/{pid(c, node)}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def disk_mib(folder: Path) -> int:
    return (
        sum(file.stat().st_size for file in folder.rglob("*") if file.is_file()) >> 20
    )


def wait_for_history(c: Cluster, node: str, version: int) -> None:
    path = f"/v1/audit?limit=1&min_version={version}"
    until(lambda: c.request("GET", path, node=node)[0], 200)


def median_ms(action: Callable[[int], object]) -> float:
    times = []
    for number in range(ROUNDS):
        began = time.perf_counter()
        action(number)
        times.append(1000 * (time.perf_counter() - began))
    return round(statistics.median(times), 1)


def daily_commands(c: Cluster, early: str) -> dict[str, float]:
    def findings(number: int) -> None:
        c.call(f"environments/dev/flags/flag-{number}:disable", method="POST")
        c.call("findings")

    def command(line: str) -> float:
        return median_ms(lambda number: c.cli(line.format(number), node="n1"))

    return {
        "disable": command("flag disable flag-1{} -e test"),
        "flag get": command("flag get flag-{} -e production"),
        "audit --flag": command("audit --flag flag-{} -e production --limit 10"),
        "audit --key": command("audit --key flag-{} --limit 10"),
        "audit --to": command(f"audit --to {early} --limit 10"),
        "findings": median_ms(findings),
    }


def measure(changes: int, values: int) -> dict[str, object]:
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), 1, spares=["n2"]) as c,
    ):
        c.write(*(put("environment", name, {}) for name in ENVIRONMENTS[1:]))
        c.write(*(put("flag", f"flag-{n}", BOOLEAN) for n in range(FLAGS)))
        time.sleep(1)
        early = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        grow(c, changes, values)
        version = c.status()["version"]
        found: dict[str, object] = {
            "peak MiB while writing": memory_mib(c, "n1", "VmHWM")
        }

        c.stop("n1")
        c.start("n1")
        wait_for_history(c, "n1", version)
        found["restart CPU s"] = cpu_seconds(c, "n1")
        c.start("n2", options="--learner")
        wait_for_history(c, "n2", version)
        found["new member CPU s"] = cpu_seconds(c, "n2")
        found["new member peak MiB"] = memory_mib(c, "n2", "VmHWM")
        found["ms"] = daily_commands(c, early)
        found["backup"] = timed(c, "backup flags.backup")
        found["verify"] = timed(c, "backup verify flags.backup")
        found["backup MiB"] = (c.folder / "flags.backup").stat().st_size >> 20
        time.sleep(IDLE_SECONDS)
        found["idle MiB"] = memory_mib(c, "n1")
        found["peak MiB since the restart"] = memory_mib(c, "n1", "VmHWM")
        for part in ["log", "snapshots", "state"]:
            found[f"{part} MiB"] = disk_mib(c.folder / "n1" / part)
        return found


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench age", description=__doc__)
    parser.add_argument(
        "--changes", type=int, nargs="+", default=[5_000, 50_000, 500_000]
    )
    parser.add_argument("--sizes", nargs="+", choices=list(SIZES), default=list(SIZES))
    settings = parser.parse_args()
    for size in settings.sizes:
        for changes in settings.changes:
            found = measure(changes, SIZES[size])
            print(json.dumps({"size": size, "changes": changes} | found), flush=True)


if __name__ == "__main__":
    main()
