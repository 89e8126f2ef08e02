"""Elections while three real nodes get more writes than they can take: `scripts/bench overload --help`."""

import argparse
import collections
import json
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from bench.kill_switch import term
from bench.scale import ENV, cluster
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put
from rig.processes import NETWORK_ERRORS


def post(c: Cluster, path: str, body: bytes | None, number: int) -> str:
    """Returns the status, or the kind of network error. Overload may cause any."""
    node = c.seeds[number % len(c.seeds)]
    connection = c.connect(node)
    try:
        connection.request("POST", f"/v1/{path}", body)
        response = connection.getresponse()
        response.read()
        return str(response.status)
    except NETWORK_ERRORS as error:
        return type(error).__name__
    finally:
        connection.close()


def write(c: Cluster, writer: int, end: float) -> list[tuple[str, float]]:
    """Every eighth writer changes 2,000 flags at a time, and the others one. Returns each status with its time."""
    keys = [f"{writer}-{n}" for n in range(1 if writer % 8 else 2000)]
    bodies = [
        json.dumps(
            [put("flag", key, BOOLEAN | {"description": text}) for key in keys]
        ).encode()
        for text in ("a", "b")
    ]
    outcomes: list[tuple[str, float]] = []
    while time.monotonic() < end:
        status = post(c, "changes", bodies[len(outcomes) % 2], writer)
        outcomes.append((status, time.monotonic()))
    return outcomes


def main(settings: argparse.Namespace) -> None:
    with cluster() as c, ThreadPoolExecutor(settings.writers) as pool:
        c.flag("kill")
        before, end = term(c), time.monotonic() + settings.seconds
        writers = [pool.submit(write, c, n, end) for n in range(settings.writers)]
        switches: list[str] = []
        times: list[float] = []
        while time.monotonic() < end:
            post(c, f"{ENV}/flags/kill:enable", None, len(times))
            began = time.monotonic()
            switches.append(post(c, f"{ENV}/flags/kill:disable", None, len(times)))
            times.append(1e3 * (time.monotonic() - began))
            time.sleep(1)
        writes = [outcome for writer in writers for outcome in writer.result()]
        print(f"elections in {settings.seconds} s: {term(c) - before}")
    statuses = collections.Counter(status for status, _ in writes)
    print(f"writes by status: {dict(statuses)}")
    start = end - settings.seconds
    minutes = collections.Counter(int(at - start) // 60 for _, at in writes if at < end)
    print(f"writes by minute: {[count for _, count in sorted(minutes.items())]}")
    print(f"kill switches by status: {dict(collections.Counter(switches))}")
    print(
        f"kill switches: median {statistics.median(times):.0f} ms, maximum {max(times):.0f} ms"
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="scripts/bench overload")
    parser.add_argument("--seconds", type=int, default=600)
    parser.add_argument(
        "--writers",
        type=int,
        default=128,
        help="every eighth writes 2,000 flags at a time",
    )
    main(parser.parse_args())
