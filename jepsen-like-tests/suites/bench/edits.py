"""What a small edit of a large segment costs, and what many edits leave behind: `scripts/bench edits --help`."""

import argparse
import contextlib
import os
import shlex
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.scale import ENV, POLICY, disk_mib, milliseconds
from rig.cluster import Cluster
from rig.documents import BOOLEAN, Document, put
from rig.processes import PENNON, until

ROUNDS = 7
EDITS_PER_CLIENT = 20
# Long enough for a client to collect its garbage.
SETTLE_SECONDS = 1


@contextlib.contextmanager
def node(binary: str) -> Iterator[Cluster]:
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), environment="e", binary=binary) as started,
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
    print(
        f"  {c.binary}: segment add {edit:.0f} ms, {edit / disable:.1f} times flag disable"
    )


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
    print(
        f"    {command}: {cost:.1f} ms of CPU; a kill switch after it {switch:.0f} ms"
    )


def restart(binary: str, edits: int) -> None:
    with node(binary) as c:
        fill(c, 100_000)
        for n in range(edits):
            add(c, *(f"new-{n}-{k}" for k in range(20)))
        c.kill("n1")
        c.start("n1")
        c.wait_until_ready()
        seconds = cpu_ms(c.running["n1"].process.pid) / 1e3
        print(f"  {binary}: {seconds:.2f} CPU seconds")


def visit(c: Cluster, n: int) -> None:
    """A client that connects, and leaves without a goodbye."""
    host, port = c.apis["n1"].split(":")
    head = [
        f"GET /v1/{ENV}/stream?client=job-{n} HTTP/1.1",
        f"Host: {host}",
        f"Pennon-Client-Instance: {n:032}",
        "Accept: application/vnd.pennon.frames",
    ]
    with socket.create_connection((host, int(port)), 60) as stream:
        stream.sendall("\r\n".join([*head, "", ""]).encode())
        assert stream.recv(12) == b"HTTP/1.1 200"


def targeting(n: int) -> Document:
    users = [f"user-{n}-{k}" for k in range(25)]
    policy = POLICY | {"targets": [{"variant": "on", "subjects": users}]}
    return put("policy", f"f{n % 500}", policy, "e")


def age(binary: str, edits: int, batch: int) -> None:
    with node(binary) as c:
        c.write(*(put("flag", f"f{n}", BOOLEAN) for n in range(500)))
        for n in range(0, edits, batch):
            c.write(*map(targeting, range(n, n + batch)), ack="committed")
        for n in range(edits // EDITS_PER_CLIENT):
            visit(c, n)
        # The allocator returns freed memory within ten seconds.
        time.sleep(15)
        c.cli("backup backup")
        status = Path(f"/proc/{c.running['n1'].process.pid}/status").read_text()
        memory = int(status.split("VmRSS:")[1].split()[0]) >> 10
        backup = (c.folder / "backup").stat().st_size >> 20
        print(f"  {binary}: memory {memory}", end=", ")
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
    parser.add_argument("--batch", type=int, default=1, help="flag edits per write")
    parser.add_argument(
        "--beside", metavar="BINARY", help="another release of pennon, to measure too"
    )
    settings = parser.parse_args()
    binaries = list(filter(None, [PENNON, settings.beside]))
    for size in filter(None, settings.ids):
        print(f"one id into {size}")
        for binary in binaries:
            with node(binary) as cluster:
                fill(cluster, size)
                commands(cluster)
                # A node sends every release of a client the same patch.
                for one in settings.follower if binary == PENNON else []:
                    follower(cluster, one)
    if settings.segment_edits:
        print(f"restart after {settings.segment_edits} edits and SIGKILL")
        for binary in binaries:
            restart(binary, settings.segment_edits)
    if settings.flag_edits:
        print(f"after {settings.flag_edits} edits of 500 flags, in MiB")
        for binary in binaries:
            age(binary, settings.flag_edits, settings.batch)
