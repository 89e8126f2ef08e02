"""A kill switch to many clients behind five relays: `scripts/bench relays --help`."""

import argparse
import contextlib
import os
import statistics
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path

from rig.cluster import Cluster
from rig.processes import Server, until
from rig.relay import relay

RELAYS = 5
FLAGS = 100
CHANGES = 9
IDLE_SECONDS = 20


def cpu_ms(servers: Iterable[Server]) -> float:
    """From the scheduler, which counts nanoseconds."""
    tasks = (
        Path(f"/proc/{one.process.pid}/task").glob("*/schedstat") for one in servers
    )
    total = 0
    for file in (file for files in tasks for file in files):
        with contextlib.suppress(OSError):  # The thread has ended.
            total += int(file.read_text().split()[0])
    return total / 1e6


def memory_mib(servers: Iterable[Server]) -> int:
    texts = (Path(f"/proc/{one.process.pid}/status").read_text() for one in servers)
    return max(int(text.split("VmRSS:")[1].split()[0]) >> 10 for text in texts)


def start_fleet(
    c: Cluster, stack: contextlib.ExitStack, program: list[str], clients: int
) -> tuple[list[Server], list[Server]]:
    """Returns the relays, and the processes that hold their clients."""
    environ = c.environ | {
        "PENNON_TOKEN": c.token("server"),
        "PENNON_ENV": c.environment,
    }
    token = c.token("relay")
    options = "--tls-cert node.pem --tls-key node.key" if c.tls else ""
    relays, holders = [], []
    for n in range(RELAYS):
        server, address = relay(c, f"r{n}", token, options)
        relays.append(stack.enter_context(server))
        log = c.folder / f"clients-{n}.log"
        url = f"http{'s' * bool(c.tls)}://{address}"
        holder = Server(
            log, *program, str(clients // RELAYS), env=environ | {"PENNON_URL": url}
        )
        holders.append(stack.enter_context(holder))
        until(lambda: "connected" in log.read_text(), True)  # noqa: B023
    return relays, holders


def measure(program: list[str], clients: int, tls: bool) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), 3, tls=tls) as c,
        contextlib.ExitStack() as stack,
    ):
        for n in range(FLAGS):
            c.flag(f"flag-{n}")
        relays, holders = start_fleet(c, stack, program, clients)
        groups = {
            "voters": list(c.running.values()),
            "relays": relays,
            "clients": holders,
        }
        time.sleep(IDLE_SECONDS)
        before = {name: cpu_ms(group) for name, group in groups.items()}
        time.sleep(IDLE_SECONDS)
        idle = {
            name: (cpu_ms(group) - before[name]) / IDLE_SECONDS
            for name, group in groups.items()
        }
        times, costs = [], []
        for n in range(CHANGES):
            path = f"environments/{c.environment}/flags/flag-{n}:disable?ack=delivered&timeout=50s"
            voters, began = cpu_ms(groups["voters"]), time.perf_counter()
            delivery = c.call(path, method="POST")["delivery"]
            times.append(time.perf_counter() - began)
            costs.append(cpu_ms(groups["voters"]) - voters - idle["voters"] * times[-1])
            if delivery["acknowledged"] != clients:
                raise RuntimeError(f"not every client acknowledged: {delivery}")
            time.sleep(3)
        seconds = statistics.median(times)
        print(f"{clients} clients{', TLS' * tls}, {os.cpu_count()} cores")
        print(
            f"  kill switch to the last receipt: {seconds:.2f} s, {seconds / clients * 1e6:.0f} µs per client"
        )
        print(
            f"  voters' CPU per change, beyond idle: {statistics.median(costs):.1f} ms"
        )
        for name, group in groups.items():
            print(
                f"  {name}: {idle[name] / 1e3:.3f} cores in all when idle; the largest has {memory_mib(group)} MiB"
            )


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench relays", description=__doc__)
    parser.add_argument("program", help=argparse.SUPPRESS)
    parser.add_argument("--clients", type=int, nargs="+", default=[5_000])
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--tls", action="store_true")
    kind.add_argument(
        "--bare", action="store_true", help="bare streams in place of Rust clients"
    )
    arguments = parser.parse_args()
    program = [arguments.program, *["--bare"] * arguments.bare]
    for clients in arguments.clients:
        measure(program, clients, arguments.tls)


if __name__ == "__main__":
    main()
