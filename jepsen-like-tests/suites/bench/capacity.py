"""Three tests of 28 days in the default retention, with one exposure per subject: `scripts/bench capacity --help`."""

import argparse
import contextlib
import itertools
import random
import statistics
import tempfile
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

from bench.scale import ENV, disk_mib, memory_mib
from rig.cluster import Cluster
from rig.documents import put

TESTS = ["a", "b", "c"]
DAYS = 28
# Outcomes go on until the results are final.
LATE_DAYS = 2


@contextlib.contextmanager
def node(repeats: bool) -> Iterator[Cluster]:
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), 1, "--exposures-rate 1000000", environment="e") as c,
    ):
        c.write(put("retention", "e", {"repeats": repeats}))
        c.cli("metric create buy --kind conversion --window 7d")
        for key in TESTS:
            c.cli(f"flag create {key}")
            c.cli(
                f"experiment start {key} --flag {key} -e e --control off --metric buy"
            )
        yield c


def events(day: int, daily: int, distinct: int) -> Iterator[str]:
    at = datetime.now(UTC) - timedelta(days=DAYS + LATE_DAYS - day)
    for n, user in enumerate(random.Random(day).sample(range(distinct), daily)):
        shared = f'"subject_key":"user-{user}","at":"{at.isoformat()}"'
        for bit, key in enumerate(TESTS if day < DAYS else []):
            variant = ["off", "on"][user >> bit & 1]
            served = f'"flag":"{key}","experiment":"{key}","variant":"{variant}"'
            yield f'{{"id":"{key}{day}-{n:036}",{shared},{served}}}'
        if n % 5 == 0:
            yield f'{{"id":"{day}-{n:036}",{shared},"metric":"buy"}}'


def send(c: Cluster, all_events: Iterator[str]) -> float:
    """Returns the events per second."""
    bodies = []
    while batch := list(itertools.islice(all_events, 1000)):
        bodies.append(f'{{"events":[{",".join(batch)}]}}'.encode())
    began = time.perf_counter()
    sent = 0
    for body in bodies:
        taken = c.call(f"{ENV}/events", body)
        assert taken["rejected"] == 0, taken
        sent += len(taken["results"])
    return sent / (time.perf_counter() - began)


def ingestion(daily: int, distinct: int) -> None:
    """The first day is the worst case, since it has no repeats."""
    rates: dict[bool, list[float]] = {True: [], False: []}
    for repeats in [True, False] * 3:
        with node(repeats) as c:
            rates[repeats].append(send(c, events(0, daily, distinct)))
    every, first = map(statistics.median, rates.values())
    print(f"events a second: {every:.0f} with repeats, {first:.0f} without")


def capacity(daily: int, distinct: int) -> None:
    with node(repeats=False) as c:
        for day in range(DAYS + LATE_DAYS):
            send(c, events(day, daily, distinct))
        status = c.call(f"{ENV}/events/status")
        print(f"{status['retained']} events stored, {status['evicted']} evicted")
        print(f"memory {memory_mib(c)} MiB, disk {disk_mib(c):.0f} MiB")
        for key in TESTS:
            began = time.perf_counter()
            found = c.call(f"{ENV}/experiments/{key}/results")
            subjects = sum(one["subjects"] for one in found["variants"])
            print(
                f"results of {subjects} subjects: {time.perf_counter() - began:.2f} s"
            )
        print(f"peak memory {memory_mib(c)} MiB")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="scripts/bench capacity")
    parser.add_argument("--daily", type=int, default=120_000, help="daily users")
    parser.add_argument("--distinct", type=int, default=600_000, help="all users")
    settings = parser.parse_args()
    ingestion(settings.daily, settings.distinct)
    capacity(settings.daily, settings.distinct)
