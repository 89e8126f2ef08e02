"""Cost of large segments, many flags, bulk writes and receipt reports on three real nodes: `scripts/bench scale --help`."""

import argparse
import contextlib
import http.client
import json
import os
import re
import resource
import shutil
import socket
import statistics
import struct
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

PENNON = os.environ["PENNON_BIN"]
FLAG = {"type": "boolean", "variants": {"on": True, "off": False}, "off_variant": "off"}
POLICY = {
    "enabled": True,
    "rules": [
        {
            "when": [{"attribute": "country", "op": "in", "values": ["DE", "FR"]}],
            "serve": {"variant": "on"},
        }
    ],
    "default": {"variant": "off"},
}
ENV = "/v1/environments/e"


class Cluster:
    def __init__(
        self, root: Path, stack: contextlib.ExitStack, more: list[str]
    ) -> None:
        sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(6)]
        addresses = [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]
        for one in sockets:
            one.close()
        self.root, self.apis, self.peers, self.nodes = (
            root,
            addresses[:3],
            addresses[3:],
            [],
        )
        log = stack.enter_context((root / "log").open("a"))
        for n in range(3):
            options = [
                "--name",
                f"n{n}",
                "--data",
                str(root / f"n{n}"),
                "--listen",
                addresses[n],
                *more,
            ]
            options += [
                "--peer-listen",
                addresses[3 + n],
                "--join",
                ",".join(addresses[3:]),
            ]
            node = stack.enter_context(
                subprocess.Popen([PENNON, "serve", *options], stderr=log)
            )
            stack.callback(node.kill)
            self.nodes.append(node)
        for _ in range(100):
            time.sleep(0.2)
            with contextlib.suppress(OSError, RuntimeError):
                if self.call("GET", "/v1/cluster")["feature_level"] >= 7:
                    break
        self.cli("env", "create", "e")

    def call(self, method: str, path: str, body: object = None) -> Any:
        with contextlib.closing(
            http.client.HTTPConnection(self.apis[0], timeout=90)
        ) as connection:
            connection.request(
                method,
                path,
                body if body is None or isinstance(body, str) else json.dumps(body),
            )
            response = connection.getresponse()
            if response.status >= 300:
                raise RuntimeError(f"{path}: {response.read()[:300]!r}")
            return json.load(response)

    def cli(self, *arguments: object) -> str:
        """Runs a command, and returns its time and peak memory."""
        command = [
            "/usr/bin/time",
            "-f",
            "%e %M",
            PENNON,
            "--url",
            f"http://{self.apis[0]}",
            "--timeout",
            "60s",
        ]
        done = subprocess.run(
            [*command, *map(str, arguments)],
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode != 0:
            raise RuntimeError(f"{arguments}: {done.stderr[-600:]}")
        seconds, kib = done.stderr.splitlines()[-1].split()
        return f"{seconds} s, {int(kib) >> 10} MiB"

    def memory_mib(self) -> int:
        status = Path(f"/proc/{self.nodes[0].pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) >> 10

    def log_bytes(self) -> int:
        return sum(
            len(file.read_bytes().rstrip(b"\0"))
            for file in (self.root / "n0/log").glob("*.seg")
        )

    def disk_mib(self) -> float:
        return (
            sum(
                file.stat().st_size
                for file in (self.root / "n0").rglob("*")
                if file.is_file()
            )
            / 2**20
        )

    def frames(self, headers: dict[str, str]) -> Iterator[int]:
        """The sizes of the snapshots and deltas of a stream."""
        connection = http.client.HTTPConnection(self.apis[0], timeout=60)
        connection.request(
            "GET",
            f"{ENV}/stream",
            headers={"Accept": "application/vnd.pennon.frames", **headers},
        )
        response = connection.getresponse()
        while True:
            length, _, kind = struct.unpack("<IIB", response.read(9))
            response.read(length - 1)
            if kind in (1, 2):
                yield length + 8


@contextlib.contextmanager
def cluster(*options: str) -> Iterator[Cluster]:
    with contextlib.ExitStack() as stack:
        yield Cluster(
            Path(stack.enter_context(tempfile.TemporaryDirectory())),
            stack,
            list(options),
        )


def milliseconds(work: Callable[..., object], *arguments: object) -> float:
    began = time.perf_counter()
    work(*arguments)
    return (time.perf_counter() - began) * 1e3


def segment(ids: int, uuids: bool) -> None:
    ids -= 100  # The edits must fit into the limit too.
    with cluster() as c:
        file = c.root / "ids.txt"
        file.write_text(
            "".join(f"{uuid.uuid4() if uuids else f'user-{n}'}\n" for n in range(ids))
        )
        print(
            f"segment of {ids} ids: created in",
            c.cli("segment", "add", "s", "-e", "e", "--from-file", file),
        )
        c.cli("flag", "create", "f")
        c.cli("rule", "add", "f", "-e", "e", "--when", "in_segment s", "--serve", "on")
        older, newer = (
            c.frames({}),
            c.frames(
                {"pennon-state-format": "2", "pennon-encodings": "patch, deflate"}
            ),
        )
        print(f"  snapshot: {next(older)} bytes, deflated {next(newer)}")
        time.sleep(3)
        log, disk = c.log_bytes(), c.disk_mib()
        print(
            "  one id with the CLI:", c.cli("segment", "add", "s", "-e", "e", "first")
        )
        print(
            f"  one id: {c.log_bytes() - log} bytes of log, {next(newer)} on the wire, {next(older)} for 51d35dc"
        )
        del older, newer
        edits, flips = [], []
        for n in range(90):
            change = {
                "op": "members",
                "kind": "segment",
                "environment": "e",
                "key": "s",
            }
            value = {"action": "add", "ids": [f"new-{n}"]}
            edits.append(
                milliseconds(
                    c.call,
                    "POST",
                    "/v1/changes?ack=applied",
                    [{**change, "value": value}],
                )
            )
            flips.append(
                milliseconds(
                    c.call,
                    "POST",
                    f"{ENV}/flags/f:{['enable', 'disable'][n % 2]}?ack=applied",
                )
            )
        edit, flip = statistics.median(edits), statistics.median(flips)
        print(
            f"  one id {edit:.1f} ms, flag flip {flip:.1f} ms, ratio {edit / flip:.1f}"
        )
        print(f"  90 edits grew the data directory by {c.disk_mib() - disk:.1f} MiB")
        print(f"  audit of 50 lines: {c.cli('audit')}; node peak {c.memory_mib()} MiB")


def flags(count: int) -> None:
    with cluster() as c:
        files, empty, full, vendor = (
            c.root / name for name in ("files", "empty", "full", "flagd.json")
        )
        c.cli("backup", empty)
        c.cli("export", "-f", files)
        for folder, value in (("flags", FLAG), ("environments/e/policies", POLICY)):
            (files / folder).mkdir(parents=True, exist_ok=True)
            for n in range(count):
                (files / folder / f"flag-{n}.json").write_text(json.dumps(value))
        print(f"{count} flags with policies")
        print("  apply:", c.cli("apply", "-f", files, "--yes"))
        print("  list:", c.cli("flag", "list", "-e", "e"))
        shutil.rmtree(files)
        print("  export:", c.cli("export", "-f", files))
        print("  audit:", c.cli("audit", "--limit", 1000))
        print(f"  node peak: {c.memory_mib()} MiB")
        c.cli("backup", full)
        c.cli("restore", empty, "--yes")
        print("  restore:", c.cli("restore", full, "--yes"))
        c.cli("restore", empty, "--yes")
        one = {"state": "ENABLED", "variants": FLAG["variants"], "defaultVariant": "on"}
        vendor.write_text(
            json.dumps({"flags": {f"flag-{n}": one for n in range(count)}})
        )
        print(
            "  import:",
            c.cli("import", "--from", "flagd", "-f", vendor, "-e", "e", "--yes"),
        )


def kill_switch(writers: int) -> None:
    with cluster() as c:
        c.cli("flag", "create", "f")
        stop = threading.Event()

        def bulk(writer: int) -> None:
            body = json.dumps(
                [
                    {"op": "put", "kind": "flag", "key": f"{writer}-{n}", "value": FLAG}
                    for n in range(2000)
                ]
            )
            while not stop.is_set():
                c.call("POST", "/v1/changes?timeout=60s", body)

        def switches() -> str:
            times: dict[str, list[float]] = {"enable": [], "disable": []}
            for verb in list(times) * 30:
                times[verb].append(
                    milliseconds(c.call, "POST", f"{ENV}/flags/f:{verb}?timeout=60s")
                )
                time.sleep(0.05)
            return ", ".join(
                f"{verb} {statistics.median(all):.1f} ms" for verb, all in times.items()
            )

        print("switches alone:", switches())
        threads = [threading.Thread(target=bulk, args=[n]) for n in range(writers)]
        for thread in threads:
            thread.start()
        try:
            print(f"  beside {writers} writers of 2,000 flags:", switches())
        finally:
            stop.set()
            for thread in threads:
                thread.join()


def fleet(count: int) -> None:
    resource.setrlimit(
        resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2
    )
    with cluster() as c, contextlib.ExitStack() as stack:
        c.cli("flag", "create", "f")
        version = c.call("POST", f"{ENV}/flags/f:enable?ack=applied")["version"]
        host, port = c.apis[1].split(":")
        receipts = stack.enter_context(
            contextlib.closing(http.client.HTTPConnection(c.apis[1]))
        )

        def cpu() -> float:
            fields = Path(f"/proc/{c.nodes[1].pid}/stat").read_text().split()
            return (
                (int(fields[13]) + int(fields[14]))
                / os.sysconf("SC_CLK_TCK")
                * 1e6
                / count
            )

        def sent() -> int:
            """The bytes of the peer responses of the node that has the clients."""
            shown = subprocess.check_output(
                ["ss", "-tinH", "src", c.peers[1]], text=True
            )
            return sum(map(int, re.findall(r"bytes_acked:(\d+)", shown)))

        def connect(n: int) -> None:
            stream = stack.enter_context(socket.create_connection((host, int(port))))
            head = (
                f"GET {ENV}/stream?client=checkout-{n:011} HTTP/1.1\r\nHost: {host}\r\n"
            )
            stream.sendall(
                f"{head}Pennon-Client-Instance: {n:032}\r\nAccept: application/vnd.pennon.frames\r\n\r\n".encode()
            )
            stream.recv(1)

        def report() -> str:
            before, began = sent(), time.perf_counter()
            found = c.call("GET", f"{ENV}/receipts?version={version}&wait=0s")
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
        for n in range(10, count):
            body = json.dumps({"client": f"checkout-{n:011}", "version": version})
            receipts.request(
                "POST", f"{ENV}/receipts", body, {"Pennon-Client-Instance": f"{n:032}"}
            )
            receipts.getresponse().read()
        print(f"  {cpu() - began:.0f} us of CPU per POSTed receipt")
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
        "--writers", type=int, default=16, help="bulk writers beside the kill switch"
    )
    parser.add_argument(
        "--clients", type=int, default=10_000, help="clients in the receipt reports"
    )
    settings = parser.parse_args()
    if settings.ids:
        segment(settings.ids, settings.uuids)
    for size in filter(None, settings.flags):
        flags(size)
    if settings.writers:
        kill_switch(settings.writers)
    if settings.clients:
        fleet(settings.clients)
