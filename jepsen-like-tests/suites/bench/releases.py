"""A guard's rollback beside a manual flip, and writes beside pending changes: `scripts/bench releases --help`."""

import argparse
import contextlib
import json
import resource
import selectors
import socket
import statistics
import struct
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

from bench.scale import ENV, cluster, switch
from rig.cluster import Cluster
from rig.documents import BOOLEAN, ON, put
from rig.processes import prometheus

DELTA = 2


class Clients:
    """Open streams, read on one thread."""

    def __init__(self, c: Cluster, count: int, stack: contextlib.ExitStack) -> None:
        self.selector, self.count = selectors.DefaultSelector(), count
        for n in range(count):
            host, port = c.apis[c.seeds[n % 3]].split(":")
            stream = stack.enter_context(
                socket.create_connection((host, int(port)), 60)
            )
            stream.sendall(
                f"GET /v1/{ENV}/stream HTTP/1.0\r\nHost: {host}\r\nAccept: application/vnd.pennon.frames\r\n\r\n".encode()
            )
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                byte = stream.recv(1)
                assert byte, f"the stream ended after {head!r}"
                head += byte
            self.selector.register(stream, selectors.EVENT_READ, (stream, bytearray()))

    def delta(self) -> float:
        """The time at which the last client has the next delta."""
        waiting = self.count
        deadline = time.monotonic() + 60
        while waiting > 0:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{waiting} streams got no delta")
            for key, _ in self.selector.select(1):
                stream, buffer = key.data
                buffer += stream.recv(1 << 16)
                while len(buffer) > 8 and len(buffer) >= (
                    end := 8 + struct.unpack_from("<I", buffer)[0]
                ):
                    waiting -= buffer[8] == DELTA
                    del buffer[:end]
        return time.time()


def rollback(count: int, rounds: int) -> None:
    resource.setrlimit(
        resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2
    )
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        url = stack.enter_context(prometheus(folder, {}))
        c = stack.enter_context(cluster(f"--prometheus-url {url} --log-format json"))
        c.cli("flag create f")
        clients = Clients(c, count, stack)
        pool = stack.enter_context(ThreadPoolExecutor())
        flips, rollbacks = [], []
        for _ in range(rounds):
            for verb in ["enable", "disable"]:
                time.sleep(0.5)
                began = time.time()
                switched = pool.submit(switch, c, verb)
                took = clients.delta() - began
                switched.result()
            flips.append(took)
            query = f"vector(time() > bool {time.time() + 2})"
            rollout = {
                "steps": [10, 100],
                "every_seconds": 10,
                "query": query,
                "max": 0,
            }
            sent = pool.submit(c.call, f"{ENV}/flags/f:rollout", rollout)
            clients.delta()
            arrived = clients.delta()
            verdict = [
                line
                for line in c.running[c.leader()].log.read_text().splitlines()
                if sent.result()["pending"] in line
            ][-1]
            rollbacks.append(
                arrived
                - datetime.fromisoformat(json.loads(verdict)["timestamp"]).timestamp()
            )
        flip, back = statistics.median(flips) * 1e3, statistics.median(rollbacks) * 1e3
        print(
            f"last of {count} clients: manual flip {flip:.1f} ms, from the guard's verdict {back:.1f} ms, ratio {back / flip:.2f}"
        )


def writes_per_second(c: Cluster) -> float:
    def write(writer: int) -> int:
        done, end = 0, time.monotonic() + 2
        while time.monotonic() < end:
            policy = ON | {"enabled": done % 2 == 0}
            c.call("changes", [put("policy", f"w{writer}", policy, "e")])
            done += 1
        return done

    with ThreadPoolExecutor(16) as pool:
        return sum(pool.map(write, range(16))) / 2


def throughput(count: int, rounds: int) -> None:
    with cluster() as idle, cluster() as busy:
        keys = [f"w{n}" for n in range(16)] + [f"f{n}" for n in range(1000)]
        for c in idle, busy:
            c.call("changes", [put("flag", key, BOOLEAN) for key in keys])
        for n in range(count):
            path = f"{ENV}/flags/f{n % 1000}:enable?at=2999-01-01T00:00:00Z"
            busy.call(path, method="POST")
        pairs = [[writes_per_second(c) for c in (idle, busy)] for _ in range(rounds)]
        without, beside = map(statistics.median, zip(*pairs))
        print(
            f"16 writers: {without:.0f} writes/s, beside {count} pending changes {beside:.0f}, ratio {beside / without:.2f}"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="scripts/bench releases",
        description="Needs Prometheus. A size of 0 skips a part.",
    )
    parser.add_argument("--clients", type=int, default=1_000)
    parser.add_argument("--pending", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=7)
    settings = parser.parse_args()
    if settings.clients:
        rollback(settings.clients, settings.rounds)
    if settings.pending:
        throughput(settings.pending, settings.rounds)
