"""Latency of a kill switch beside large writes, on three real nodes: `scripts/bench kill-switch --help`."""

import argparse
import contextlib
import json
import re
import statistics
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from bench.scale import ENV, cluster, milliseconds
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put

# The round's number decides which of two states a load writes, so that each run changes everything.
Load = Callable[[int], object]


def post(
    c: Cluster, path: str, body: bytes | None, node: str, status: int = 200
) -> None:
    """Does not parse the response, which would hold up this process's other threads."""
    with contextlib.closing(c.connect(node)) as connection:
        connection.request("POST", f"/v1/{path}?timeout=60s", body)
        response = connection.getresponse()
        text = response.read()
    assert response.status == status, text[:2000]


def kill(c: Cluster, number: int) -> float:
    """Disables a flag through each node in turn, and returns the latency."""
    path = f"{ENV}/flags/kill-{number}:disable"
    return milliseconds(post, c, path, None, c.seeds[number % 3])


def term(c: Cluster) -> int:
    """It rises with each election, also with one that fails."""
    return max(int(c.status(node)["term"]) for node in c.seeds)


def arm(c: Cluster, count: int) -> None:
    for number in range(count):
        c.flag(f"kill-{number}")


def rearm(c: Cluster, count: int) -> None:
    for number in range(count):
        c.call(f"{ENV}/flags/kill-{number}:enable", method="POST")


def paced(c: Cluster, count: int) -> list[float]:
    times = []
    for number in range(count):
        time.sleep(0.1)
        times.append(kill(c, number))
    return times


def beside_writers(c: Cluster, writers: int, count: int) -> tuple[list[float], str]:
    stop = threading.Event()

    def write(writer: int) -> int:
        changes = [put("flag", f"{writer}-{n}", BOOLEAN) for n in range(2000)]
        body, written = json.dumps(changes).encode(), 0
        while not stop.is_set():
            post(c, "changes", body, "n1")
            written += len(changes)
        return written

    with ThreadPoolExecutor(writers) as pool:
        began = time.monotonic()
        loads = [pool.submit(write, writer) for writer in range(writers)]
        try:
            time.sleep(2)
            times = paced(c, count)
        finally:
            stop.set()
        written = sum(load.result() for load in loads)
    return times, f"{written / (time.monotonic() - began):.0f} flags per second"


def beside(c: Cluster, load: Load, count: int) -> tuple[list[float], str]:
    """One kill switch per run of the load, at times spread evenly over its duration."""
    load(0)
    seconds = milliseconds(load, 1) / 1e3
    times = []
    with ThreadPoolExecutor(1) as pool:
        for number in range(count):
            running = pool.submit(load, number)
            time.sleep(seconds * (number + 0.5) / count)
            times.append(kill(c, number))
            running.result()
    return times, f"{seconds:.1f} s alone"


def refused_segment(c: Cluster, count: int) -> Load:
    """The receiving node refuses 3 million ids by counting them. 2 million reach the leader's planner."""
    ids = [f"user-{n}" for n in range(count)]
    body = json.dumps([put("segment", "s", {"included": ids}, "e")]).encode()
    return lambda _: post(c, "changes", body, "n1", status=400)


def importing(c: Cluster, flags: int) -> Load:
    for number, default in enumerate(["on", "off"]):
        flag = {
            "state": "ENABLED",
            "variants": BOOLEAN["variants"],
            "defaultVariant": default,
        }
        document = {"flags": {f"flag-{n}": flag for n in range(flags)}}
        (c.folder / f"{number}.json").write_text(json.dumps(document))
    return lambda number: c.cli(f"import --from flagd -f {number % 2}.json -e e --yes")


def restoring(c: Cluster, flags: int) -> Load:
    load = importing(c, flags)
    for number in range(2):
        load(number)
        c.cli(f"backup {number}.backup")

    def restore(number: int) -> None:
        # A restore is rejected if a kill switch came between its comparison and its write.
        line = f"restore {number % 2}.backup --yes"
        if c.run(line, codes=range(10)).returncode != 0:
            c.cli(line)

    return restore


def within_schedule(c: Cluster, flags: int, count: int) -> tuple[list[float], str]:
    """Each kill switch suspends a scheduled import that includes its flag."""
    importing(c, flags)(0)
    times = []
    for number in range(count):
        line = "import --from flagd -f 1.json -e e --yes --at 2999-01-01T00:00Z"
        key = re.findall(r"^e-\d+", c.run(line).stdout, re.MULTILINE)[0]
        time.sleep(1)
        path = f"{ENV}/flags/flag-{number}:disable"
        times.append(milliseconds(post, c, path, None, c.seeds[number % 3]))
        c.cli(f"pending cancel {key}")
        c.cli(f"flag enable flag-{number} -e e")
    return times, f"{flags} flags"


def main(settings: argparse.Namespace) -> None:
    count, flags = settings.count, settings.flags
    loads: dict[str, Callable[[Cluster], tuple[list[float], str]]] = {
        "writers": lambda c: beside_writers(c, settings.writers, 4 * count),
        "2m-ids": lambda c: beside(c, refused_segment(c, 2_000_000), count),
        "3m-ids": lambda c: beside(c, refused_segment(c, 3_000_000), count),
        "import": lambda c: beside(c, importing(c, flags), count),
        "restore": lambda c: beside(c, restoring(c, flags), count),
        "schedule": lambda c: within_schedule(c, flags // 10, count),
    }
    print("beside    idle ms  median ms  ratio   max ms  elections  the load")
    for name in settings.beside:
        with cluster() as c:
            arm(c, 4 * count)
            idle = statistics.median(paced(c, count))
            rearm(c, count)
            before = term(c)
            times, note = loads[name](c)
            elections = term(c) - before
        median = statistics.median(times)
        figures = f"{idle:7.1f} {median:10.1f} {median / idle:6.1f} {max(times):8.1f}"
        print(f"{name:9} {figures} {elections:10}  {note}", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="scripts/bench kill-switch")
    names = ["writers", "2m-ids", "3m-ids", "import", "restore", "schedule"]
    parser.add_argument("--beside", nargs="+", choices=names, default=names)
    parser.add_argument(
        "--count", type=int, default=15, help="kill switches per load; writers get 4x"
    )
    parser.add_argument(
        "--writers", type=int, default=16, help="writers of 2,000 flags each"
    )
    parser.add_argument(
        "--flags", type=int, default=10_000, help="flags in an import or a restore"
    )
    main(parser.parse_args())
