"""Time from the first request of a live review to its first figures, with many Go clients on three real nodes."""

import argparse
import contextlib
import os
import random
import resource
import statistics
import tempfile
import time
from pathlib import Path

from rig.cluster import Cluster
from rig.documents import put, when
from rig.processes import ROOT, Server, run, until
from rig.review import Review

# Longer than the lease, so that the previous review has ended.
PAUSE_SECONDS = 7


def start_fleet(
    c: Cluster, stack: contextlib.ExitStack, settings: argparse.Namespace
) -> None:
    """One process holds the clients of each service."""
    program = c.folder / "clients"
    source = Path(__file__).with_suffix(".go")
    environ = os.environ | {"CGO_ENABLED": "0"}
    run("go", "build", "-o", program, source, cwd=ROOT / "client/go", env=environ)
    for n in range(settings.services):
        clients = len(range(n, settings.clients, settings.services))
        options = [f"-clients={clients}", f"-rate={settings.rate}"]
        environ = c.client_environ() | {"OTEL_SERVICE_NAME": f"service-{n}"}
        holder = Server(c.folder / f"service-{n}.log", program, *options, env=environ)
        wait_until_connected(stack.enter_context(holder))


def wait_until_connected(holder: Server) -> None:
    def is_connected() -> bool:
        holder.assert_running()
        return "all connected" in holder.log.read_text()

    until(is_connected)


def measure(c: Cluster, number: int, settings: argparse.Namespace) -> list[float]:
    """Returns the seconds until each service had figures, the shortest first."""
    # Each round has another change, because viewers of the same one share their counts.
    review = Review(c, put("policy", "f", when("country", "in", f"X{number}")))
    seconds: dict[str, float] = {}
    began = time.perf_counter()
    while time.perf_counter() - began < 60:
        for service in review.counted("f"):
            seconds.setdefault(service, time.perf_counter() - began)
        if len(seconds) == settings.services:
            return sorted(seconds.values())
        time.sleep(settings.poll)
    raise RuntimeError(f"a service has no figures after a minute: {review.get()}")


def main(settings: argparse.Namespace) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), 3) as c,
        contextlib.ExitStack() as stack,
    ):
        c.flag("f", when("country", "in", "DE"))
        start_fleet(c, stack, settings)
        time.sleep(settings.warm_up)
        rounds = []
        for number in range(settings.rounds):
            time.sleep(PAUSE_SECONDS + random.random())
            rounds.append(measure(c, number, settings))
        connected, _ = c.disable("f")
        if connected != settings.clients:
            raise RuntimeError(f"only {connected} clients are still connected")
    print(
        f"{settings.clients} clients in {settings.services} services, {settings.rate:g} reads a second each, "
        f"a request every {settings.poll:g} s, {settings.rounds} rounds, {os.cpu_count()} cores"
    )
    for name, index in [("first figures", 0), ("figures of every service", -1)]:
        times = [one[index] for one in rounds]
        print(
            f"  {name}: median {statistics.median(times):.2f} s, maximum {max(times):.2f} s"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="scripts/bench live-review", description=__doc__
    )
    parser.add_argument("--clients", type=int, default=1_000)
    parser.add_argument("--services", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument(
        "--rate", type=float, default=5, help="reads a second of each client"
    )
    parser.add_argument(
        "--poll", type=float, default=1, help="seconds between the viewer's requests"
    )
    parser.add_argument(
        "--warm-up",
        type=float,
        default=60,
        help="seconds for clients to report their usage",
    )
    main(parser.parse_args())
