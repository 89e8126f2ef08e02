"""How the commands of many teams grow with the flags: `scripts/bench teams --help`."""

import argparse
import shutil
import statistics
import time

from bench.scale import POLICY, cluster
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put

ROUNDS = 7
PROJECTS = 23
ENVIRONMENTS = ["e", "dev", "test", "staging", "canary", "production"]
COMMANDS = [
    "flag cleanup --period 1s",
    "export -f team --project team-1",
    "sync -f all --yes",
]


def fill(c: Cluster, flags: int) -> None:
    c.write(*(put("environment", name, {}) for name in ENVIRONMENTS[1:]))
    for first in range(0, flags, 100):
        changes = []
        for n in range(first, min(flags, first + 100)):
            definition = BOOLEAN | {"project": f"team-{n % PROJECTS}"}
            changes.append(put("flag", f"flag-{n}", definition))
            policy = put("policy", f"flag-{n}", POLICY)
            changes += [policy | {"environment": name} for name in ENVIRONMENTS]
        c.write(*changes)
    c.cli("export -f all --name all")
    c.cli("sync -f all --yes")
    # So that every flag is older than the period, and is listed.
    time.sleep(2)


def median_ms(c: Cluster, command: str) -> float:
    times = []
    for _ in range(ROUNDS):
        shutil.rmtree(c.folder / "team", ignore_errors=True)
        began = time.perf_counter()
        c.cli(command)
        times.append(1000 * (time.perf_counter() - began))
    return statistics.median(times)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench teams", description=__doc__)
    parser.add_argument("--flags", type=int, nargs="+", default=[300, 3_000])
    for flags in parser.parse_args().flags:
        with cluster() as c:
            fill(c, flags)
            for command in COMMANDS:
                print(f"{flags} flags, {command}: {median_ms(c, command):.0f} ms")


if __name__ == "__main__":
    main()
