"""Cost of large segments, many flags and receipt reports on three real nodes: `scripts/bench scale --help`."""

import argparse
import contextlib
import json
import os
import re
import resource
import shutil
import socket
import statistics
import struct
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

from rig.cluster import Cluster
from rig.documents import BOOLEAN, put, when
from rig.processes import PENNON, run

POLICY = when("country", "in", "DE", "FR")
ENV = "environments/e"


@contextlib.contextmanager
def cluster(options: str = "") -> Iterator[Cluster]:
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), 3, options, environment="e") as started,
    ):
        yield started


def timed(c: Cluster, line: str) -> str:
    """Runs a command, and returns its time and peak memory."""
    command = ["/usr/bin/time", "-f", "%e %M", PENNON, *line.split()]
    done = run(*command, cwd=c.folder, env=c.environ)
    seconds, kib = done.stderr.splitlines()[-1].split()
    return f"{seconds} s, {int(kib) >> 10} MiB"


def memory_mib(c: Cluster) -> int:
    status = Path(f"/proc/{c.running['n1'].process.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) >> 10


def log_bytes(c: Cluster) -> int:
    files = c.folder.glob("n1/log/*.seg")
    return sum(len(file.read_bytes().rstrip(b"\0")) for file in files)


def disk_mib(c: Cluster) -> float:
    files = filter(Path.is_file, c.folder.glob("n1/**/*"))
    return sum(file.stat().st_size for file in files) / 2**20


def frames(c: Cluster, headers: dict[str, str]) -> Iterator[int]:
    """The sizes of the snapshots and deltas of a stream."""
    connection = c.connect()
    headers = {"Accept": "application/vnd.pennon.frames", **headers}
    connection.request("GET", f"/v1/{ENV}/stream", headers=headers)
    response = connection.getresponse()
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        length, _, kind = struct.unpack("<IIB", response.read(9))
        response.read(length - 1)
        if kind in (1, 2):
            yield length + 8
            deadline = time.monotonic() + 120
    raise TimeoutError("the stream sent only heartbeats for two minutes")


def switch(c: Cluster, verb: str, query: str = "") -> int:
    """Enables or disables the flag f, and returns the version."""
    return int(c.call(f"{ENV}/flags/f:{verb}{query}", method="POST")["version"])


def milliseconds(work: Callable[..., object], *arguments: object) -> float:
    began = time.perf_counter()
    work(*arguments)
    return (time.perf_counter() - began) * 1e3


def segment(ids: int, uuids: bool) -> None:
    ids -= 100  # The edits must fit into the limit too.
    with cluster() as c:
        (c.folder / "ids.txt").write_text(
            "".join(f"{uuid.uuid4() if uuids else f'user-{n}'}\n" for n in range(ids))
        )
        created = timed(c, "segment add s -e e --from-file ids.txt")
        print(f"segment of {ids} ids: created in {created}")
        c.cli("flag create f")
        c.cli("rule add f -e e --serve on --when", "in_segment s")
        older = frames(c, {})
        newer = frames(
            c, {"pennon-state-format": "2", "pennon-encodings": "patch, deflate"}
        )
        print(f"  snapshot: {next(older)} bytes, deflated {next(newer)}")
        time.sleep(3)
        log, disk = log_bytes(c), disk_mib(c)
        print("  one id with the CLI:", timed(c, "segment add s -e e first"))
        print(
            f"  one id: {log_bytes(c) - log} bytes of log, {next(newer)} on the wire, {next(older)} for 51d35dc"
        )
        del older, newer
        edits, flips = [], []
        for n in range(90):
            value = {"action": "add", "ids": [f"new-{n}"]}
            change = put("segment", "s", value, "e") | {"op": "members"}
            edits.append(milliseconds(c.call, "changes?ack=applied", [change]))
            verb = ["enable", "disable"][n % 2]
            flips.append(milliseconds(switch, c, verb, "?ack=applied"))
        edit, flip = statistics.median(edits), statistics.median(flips)
        print(
            f"  one id {edit:.1f} ms, flag flip {flip:.1f} ms, ratio {edit / flip:.1f}"
        )
        print(f"  90 edits grew the data directory by {disk_mib(c) - disk:.1f} MiB")
        print(
            f"  audit of 50 lines: {timed(c, 'audit')}; node peak {memory_mib(c)} MiB"
        )


def flags(count: int) -> None:
    with cluster() as c:
        files = c.folder / "files"
        c.cli("backup empty")
        c.cli("export -f files")
        for folder, value in (("flags", BOOLEAN), ("environments/e/policies", POLICY)):
            (files / folder).mkdir(parents=True, exist_ok=True)
            for n in range(count):
                (files / folder / f"flag-{n}.json").write_text(json.dumps(value))
        print(f"{count} flags with policies")
        print("  apply:", timed(c, "apply -f files --yes"))
        print("  list:", timed(c, "flag list -e e"))
        shutil.rmtree(files)
        print("  export:", timed(c, "export -f files"))
        print("  audit:", timed(c, "audit --limit 1000"))
        print(f"  node peak: {memory_mib(c)} MiB")
        c.cli("backup full")
        c.cli("restore empty --yes")
        print("  restore:", timed(c, "restore full --yes"))
        c.cli("restore empty --yes")
        one = {
            "state": "ENABLED",
            "variants": BOOLEAN["variants"],
            "defaultVariant": "on",
        }
        (c.folder / "flagd.json").write_text(
            json.dumps({"flags": {f"flag-{n}": one for n in range(count)}})
        )
        print("  import:", timed(c, "import --from flagd -f flagd.json -e e --yes"))


def fleet(count: int) -> None:
    resource.setrlimit(
        resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2
    )
    with cluster() as c, contextlib.ExitStack() as stack:
        c.cli("flag create f")
        version = switch(c, "enable", "?ack=applied")
        host, port = c.apis["n2"].split(":")
        receipts = stack.enter_context(contextlib.closing(c.connect("n2")))
        pid = c.running["n2"].process.pid

        def cpu() -> float:
            fields = Path(f"/proc/{pid}/stat").read_text().split()
            return (
                (int(fields[13]) + int(fields[14]))
                / os.sysconf("SC_CLK_TCK")
                * 1e6
                / count
            )

        def sent() -> int:
            """The bytes of the peer responses of the node that has the clients."""
            shown = run("ss", "-tinH", "src", c.peers["n2"]).stdout
            return sum(map(int, re.findall(r"bytes_acked:(\d+)", shown)))

        def connect(n: int) -> None:
            stream = stack.enter_context(
                socket.create_connection((host, int(port)), 60)
            )
            head = f"GET /v1/{ENV}/stream?client=checkout-{n:011} HTTP/1.1\r\nHost: {host}\r\n"
            stream.sendall(
                f"{head}Pennon-Client-Instance: {n:032}\r\nAccept: application/vnd.pennon.frames\r\n\r\n".encode()
            )
            stream.recv(1)

        def report() -> str:
            before, began = sent(), time.perf_counter()
            found = c.call(f"{ENV}/receipts?version={version}&wait=0s")
            took = (time.perf_counter() - began) * 1e3
            return f"{found['laggards_total']} laggards: {sent() - before} bytes, {took:.1f} ms"

        began = cpu()
        for n in range(count):
            connect(n)
        print(
            f"{count} clients on one node: {cpu() - began:.0f} us of CPU per connection"
        )
        time.sleep(3)
        print("  report with", report())
        began = cpu()
        time.sleep(5)
        idle_per_second = (cpu() - began) / 5
        began, started = cpu(), time.perf_counter()
        for n in range(10, count):
            body = json.dumps({"client": f"checkout-{n:011}", "version": version})
            receipts.request(
                "POST",
                f"/v1/{ENV}/receipts",
                body,
                {"Pennon-Client-Instance": f"{n:032}"},
            )
            receipts.getresponse().read()
        used, idle = cpu() - began, idle_per_second * (time.perf_counter() - started)
        print(f"  {used:.0f} us of CPU per POSTed receipt, {idle:.0f} for heartbeats")
        print("  report with", report())
        before = sent()
        connect(count)
        time.sleep(1.5)
        print(
            f"  client list: {(sent() - before) / 2 / count:.0f} bytes per client and keeper"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="scripts/bench scale",
        description="Needs GNU time and ss. A size of 0 skips a part.",
    )
    parser.add_argument("--ids", type=int, default=1_000_000, help="ids in the segment")
    parser.add_argument("--uuids", action="store_true", help="use UUIDs as ids")
    parser.add_argument(
        "--flags",
        type=int,
        nargs="+",
        default=[10_000, 100_000],
        help="numbers of flags",
    )
    parser.add_argument(
        "--clients", type=int, default=10_000, help="clients in the receipt reports"
    )
    settings = parser.parse_args()
    if settings.ids:
        segment(settings.ids, settings.uuids)
    for size in filter(None, settings.flags):
        flags(size)
    if settings.clients:
        fleet(settings.clients)
