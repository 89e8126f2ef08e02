"""What a small edit of a large segment costs, and what many edits leave behind: `scripts/bench edits --help`."""

import argparse
import contextlib
import os
import shlex
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.scale import ENV, POLICY, disk_mib, milliseconds
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put
from rig.processes import until

ROUNDS = 7
# Long enough for a client to collect its garbage.
SETTLE_SECONDS = 1


@contextlib.contextmanager
def node() -> Iterator[Cluster]:
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), environment="e") as started,
    ):
        yield started


def cpu_ms(pid: int) -> float:
    """Reads the process's CPU clock, whose id Linux derives from the pid."""
    return time.clock_gettime(~pid << 3 | 2) * 1e3


def fill(c: Cluster, ids: int) -> None:
    members = [f"user-{n}" for n in range(ids)]
    c.write(put("segment", "s", {"included": members}, "e"))
    c.cli("flag create f")
    c.cli("rule add f -e e --serve on --when", "in_segment s")
    c.cli("flag enable f -e e")
    c.flag("other")


def add(c: Cluster, *ids: str, ack: str = "applied") -> None:
    change = put("segment", "s", {"action": "add", "ids": ids}, "e")
    c.write(change | {"op": "members"}, ack=ack)


def commands(c: Cluster) -> None:
    edits, disables = [], []
    for n in range(ROUNDS):
        edits.append(milliseconds(c.cli, f"segment add s -e e user-5-{n}"))
        disables.append(milliseconds(c.cli, "flag disable other -e e"))
        c.cli("flag enable other -e e")
    edit, disable = map(statistics.median, [edits, disables])
    print(f"  segment add {edit:.0f} ms, {edit / disable:.1f} times flag disable")


def follower(c: Cluster, command: str) -> None:
    with subprocess.Popen(
        shlex.split(command),
        env=os.environ | c.client_environ(),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        assert process.stdout and process.stdout.readline(), f"{command} failed"
        time.sleep(SETTLE_SECONDS)
        costs, switches = [], []
        for n in range(ROUNDS):
            before = cpu_ms(process.pid)
            add(c, f"user-5-{process.pid}-{n}", ack="committed")
            began = time.perf_counter()
            path = f"{ENV}/flags/other:disable?ack=delivered&timeout=60s"
            version = c.call(path, method="POST")["version"]
            switches.append((time.perf_counter() - began) * 1e3)
            clients = c.call(f"{ENV}/clients")["items"]
            assert [one["version"] for one in clients] == [version], clients
            c.call(f"{ENV}/flags/other:enable", method="POST")
            time.sleep(SETTLE_SECONDS)
            costs.append(cpu_ms(process.pid) - before)
    until(lambda: not c.call(f"{ENV}/clients")["items"])
    cost, switch = map(statistics.median, [costs, switches])
    print(f"  {command}: {cost:.1f} ms of CPU; a kill switch after it {switch:.0f} ms")


def restart(edits: int) -> None:
    with node() as c:
        fill(c, 100_000)
        for n in range(edits):
            add(c, *(f"new-{n}-{k}" for k in range(20)))
        c.kill("n1")
        c.start("n1")
        c.wait_until_ready()
        seconds = cpu_ms(c.running["n1"].process.pid) / 1e3
        print(f"restart after {edits} edits and SIGKILL: {seconds:.2f} CPU seconds")


def age(edits: int) -> None:
    with node() as c:
        c.write(*(put("flag", f"f{n}", BOOLEAN) for n in range(500)))
        for n in range(edits):
            users = [f"user-{n}-{k}" for k in range(25)]
            policy = POLICY | {"targets": [{"variant": "on", "subjects": users}]}
            c.write(put("policy", f"f{n % 500}", policy, "e"), ack="committed")
        c.cli("backup backup")
        status = Path(f"/proc/{c.running['n1'].process.pid}/status").read_text()
        memory = int(status.split("VmRSS:")[1].split()[0]) >> 10
        backup = (c.folder / "backup").stat().st_size >> 20
        print(f"{edits} edits of 500 flags, in MiB: memory {memory}", end=", ")
        print(f"disk {disk_mib(c):.0f}, backup {backup}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="scripts/bench edits", description="A size of 0 skips a part."
    )
    parser.add_argument(
        "--ids", type=int, nargs="+", default=[10_000, 100_000, 999_000]
    )
    parser.add_argument(
        "--follower",
        action="append",
        default=[],
        metavar="COMMAND",
        help="a program of bench/followers, with any release of its client",
    )
    parser.add_argument("--segment-edits", type=int, default=3_000)
    parser.add_argument("--flag-edits", type=int, default=200_000)
    settings = parser.parse_args()
    for size in filter(None, settings.ids):
        print(f"one id into {size}")
        with node() as cluster:
            fill(cluster, size)
            commands(cluster)
            for one in settings.follower:
                follower(cluster, one)
    if settings.segment_edits:
        restart(settings.segment_edits)
    if settings.flag_edits:
        age(settings.flag_edits)
