"""Writes, propagation and failover of two node binaries, in turns: `scripts/bench compare --help`."""

import argparse
import collections
import json
import os
import statistics
from pathlib import Path
from typing import Any

from rig.processes import PENNON, run


def measure(tools: Path, binary: str) -> dict[str, float]:
    def bench(tool: str, line: str) -> Any:
        command = [*line.split(), "--json", "--without-etcd"]
        environ = os.environ | {"PENNON_BIN": binary}
        return json.loads(run(tools / tool, *command, env=environ).stdout)

    figures = {}
    for load in bench("bench_store", "writes --seconds 2 --rounds 1 --workers 1,64")[
        "loads"
    ]:
        for unit in ("per_second", "p99_ms"):
            figures[f"writes, {load['workers']} at a time, {unit}"] = load["pennon"][
                unit
            ]
    for row in bench("bench_streams", "propagation --rounds 1 --streams 1,100")[
        "propagation"
    ]:
        for unit in ("p50_ms", "p99_ms"):
            figures[f"propagation to {row['streams']}, {unit}"] = row["pennon"][unit]
    figures["failover, median_ms"] = bench("bench_store", "failover --rounds 5")[
        "pennon"
    ]["median_ms"]
    return figures


def main(settings: argparse.Namespace) -> None:
    binaries = {"baseline": str(settings.baseline.resolve()), "this": PENNON}
    for side, binary in binaries.items():
        print(f"{side}: {run(binary, '--version').stdout.strip()}", flush=True)
    rounds: dict[str, dict[str, list[float]]] = collections.defaultdict(
        lambda: {side: [] for side in binaries}
    )
    for number in range(settings.rounds):
        # Each side goes first in every other round, in case that matters.
        for side in sorted(binaries, reverse=number % 2 == 1):
            for name, value in measure(settings.tools, binaries[side]).items():
                rounds[name][side].append(value)
    print(f"{'median (least to most)':34}{'baseline':>30}{'this':>30}{'ratio':>7}")
    for name, sides in rounds.items():
        cells = [
            f"{statistics.median(one):.5g} ({min(one):.5g} to {max(one):.5g})"
            for one in sides.values()
        ]
        ratio = statistics.median(sides["this"]) / statistics.median(sides["baseline"])
        print(f"{name:34}{cells[0]:>30}{cells[1]:>30}{ratio:7.2f}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="scripts/bench compare")
    parser.add_argument("--tools", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument(
        "baseline", type=Path, help="the node to compare PENNON_BIN with"
    )
    parser.add_argument("--rounds", type=int, default=5)
    main(parser.parse_args())
