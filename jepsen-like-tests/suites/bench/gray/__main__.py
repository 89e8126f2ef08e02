"""A kill switch while a node is alive but useless, beside etcd: `scripts/bench gray --help`."""

import argparse
import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

from bench.gray.faults import ROWS
from bench.gray.systems import SYSTEMS
from bench.gray.trial import NEVER_SECONDS, Result, Trial
from rig.processes import LOGS, PENNON, run, rust_example

UNSHARE = "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc"


def perform(trial: Trial, number: int) -> Result | None:
    """Runs a trial in its own namespaces, and keeps its logs. None means that the trial itself failed."""
    logs = LOGS / f"{trial.row}-{trial.system}-{number + 1}"
    logs.mkdir(parents=True)
    module = [sys.executable, "-m", "bench.gray.trial", json.dumps(asdict(trial))]
    with tempfile.TemporaryDirectory() as name, (logs / "trial.log").open("w") as log:
        command = [*UNSHARE.split(), *module]
        done = subprocess.run(command, cwd=name, stdout=log, stderr=log, check=False)
        for file in Path(name).glob("*.log"):
            shutil.copy(file, logs)
        if done.returncode != 0:
            print(f"error: a trial failed; see {log.name}", file=sys.stderr)
            return None
        return Result(**json.loads(Path(name, "result.json").read_text()))


def median(rounds: list[Result | None]) -> Result | None:
    results = [one for one in rounds if one]
    if len(results) < len(rounds):
        return None
    return Result(
        statistics.median_high(one.kill_switch for one in results),
        statistics.median_high(one.last_client for one in results),
        statistics.median_high(one.elections for one in results),
    )


def cells(result: Result | None) -> list[str]:
    if not result:
        return ["failed", "-", "-"]
    times = (result.kill_switch, result.last_client)
    shown = ["never" if math.isinf(one) else f"{one:.2f} s" for one in times]
    return [*shown, str(result.elections)]


def print_line(name: str, groups: list[list[str]], title: str) -> None:
    figures = " | ".join("".join(f"{cell:>12}" for cell in one) for one in groups)
    print(f"{name:15}{figures} | {title}".rstrip(" |"), flush=True)


def main(settings: argparse.Namespace) -> int:
    tools = ["unshare", "nsenter", "ip", "nft", "strace", "haproxy"]
    tools += ["etcd", "etcd-client"] * ("etcd" in settings.systems)
    if missing := [tool for tool in tools if not shutil.which(tool)]:
        sys.exit(
            f"error: {', '.join(missing)} not found; install util-linux, iproute2, nftables, strace, haproxy and Go"
        )
    for name in settings.systems:
        print(
            run(PENNON if name == "pennon" else name, "--version").stdout.splitlines()[
                0
            ]
        )
    # The trials must not build it again.
    os.environ["PENNON_EXAMPLES"] = str(rust_example("driver").parent)
    print(
        f'"never" is not within {NEVER_SECONDS} s; slow syncs take {settings.sync_ms} ms; the logs are in {LOGS}'
    )
    print_line("", [[name, "", ""] for name in settings.systems], "")
    print_line(
        "", [["kill switch", "last client", "elections"] for _ in settings.systems], ""
    )
    has_failed = False
    pool = ThreadPoolExecutor(settings.jobs)
    try:
        trials = {
            (row, system): [
                pool.submit(
                    perform,
                    Trial(row, system, settings.faulty_first, settings.sync_ms),
                    number,
                )
                for number in range(settings.rounds)
            ]
            for row in dict.fromkeys(settings.rows)
            for system in dict.fromkeys(settings.systems)
        }
        for row in settings.rows:
            results = [
                median([one.result() for one in trials[row, system]])
                for system in settings.systems
            ]
            print_line(row, [cells(one) for one in results], ROWS[row].title)
            has_failed |= None in results
    finally:
        pool.shutdown(cancel_futures=True)
    return int(has_failed)


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="scripts/bench gray",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="rows:\n"
        + "\n".join(f"  {name:16}{row.title}" for name, row in ROWS.items()),
    )
    parser.add_argument(
        "--rows", nargs="+", choices=ROWS, default=list(ROWS), metavar="ROW"
    )
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument(
        "--jobs", type=positive, default=4, help="trials side by side (4)"
    )
    parser.add_argument(
        "--rounds",
        type=positive,
        default=1,
        help="trials per row and system; medians are shown (1)",
    )
    parser.add_argument(
        "--sync-ms",
        type=positive,
        default=350,
        help="the delay when all syncs are slow (350)",
    )
    parser.add_argument(
        "--faulty-first",
        action="store_true",
        help="make the faulty node the first URL in every row",
    )
    sys.exit(main(parser.parse_args()))
