"""Times the five server clients in a company, and in one that is ten times as large.

Each program takes a snapshot file. It prints how many of its reads were true, and then the COLUMNS.
"""

import argparse
import http.client
import statistics
import sys
import tempfile
from pathlib import Path

from bench.features.company import ENVIRONMENTS, Company
from rig.cluster import Cluster
from rig.documents import put
from rig.processes import WORK, run

RUNS = 5
COLUMNS = [
    "connect, ms",
    "ten reads, µs",
    "with for, µs",
    "track, µs",
    "test client, ms",
]
PROGRAMS = Path(__file__).with_name("programs")
# These clients cannot compile a pattern, and get its table instead.
NEED_TABLES = {"Go", "Java"}


def build_programs(folder: Path, rust: str) -> dict[str, list[str]]:
    go = folder / "go-program"
    run("go", "-C", WORK / "sdks/go", "build", "-o", go, PROGRAMS / "program.go")
    libraries = WORK / "sdks/java/target/dependency/*"
    run("javac", "-cp", libraries, "-d", folder, PROGRAMS / "Program.java")
    return {
        "Rust": [rust],
        "Python": [sys.executable, str(PROGRAMS / "program.py")],
        "Node.js": ["node", str(WORK / "bench/features/programs/program.mjs")],
        "Go": [str(go)],
        "Java": ["java", "-cp", f"{libraries}:{folder}", "Program"],
    }


def save_snapshot(c: Cluster, language: str) -> Path:
    headers = {"Pennon-Encodings": "tables"} if language in NEED_TABLES else {}
    connection = c.connect()
    path = f"/v1/environments/{c.environment}/snapshot"
    connection.request("GET", path, headers=headers)
    response = connection.getresponse()
    assert response.status == http.client.OK, response.status
    file = c.folder / "flags.json"
    file.write_bytes(response.read())
    connection.close()
    return file


def measure(c: Cluster, programs: dict[str, list[str]]) -> None:
    print(" " * 8, *(f"{column:>16}" for column in COLUMNS))
    enabled = set()
    for language, command in programs.items():
        snapshot = save_snapshot(c, language)
        runs = []
        for _ in range(RUNS):
            output = run(*command, snapshot, env=c.client_environ()).stdout
            count, *figures = output.split()
            enabled.add(int(count))
            runs.append([float(figure) for figure in figures])
        medians = [statistics.median(column) for column in zip(*runs)]
        print(f"{language:8}", *(f"{median:16.2f}" for median in medians), flush=True)
    assert len(enabled) == 1 and 0 not in enabled, f"true reads: {enabled}"


def fill(c: Cluster, scale: int) -> None:
    company = Company(c, scale)
    c.write(*(put("environment", name, {}) for name in ENVIRONMENTS[1:]))
    company.write_segments()
    company.write_flags()
    c.metric("buy")
    print(f"{company.flags} flags")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench clients", description=__doc__)
    parser.add_argument("rust", help=argparse.SUPPRESS)
    parser.add_argument("--scales", type=int, nargs="+", default=[1, 10])
    settings = parser.parse_args()
    with tempfile.TemporaryDirectory() as built:
        programs = build_programs(Path(built), settings.rust)
        for scale in settings.scales:
            with (
                tempfile.TemporaryDirectory() as folder,
                Cluster(Path(folder), environment=ENVIRONMENTS[0]) as c,
            ):
                fill(c, scale)
                measure(c, programs)


if __name__ == "__main__":
    main()
