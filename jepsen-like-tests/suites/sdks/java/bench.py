"""Times the Java client beside LaunchDarkly's SDK. Build this folder with `mvn -Pbench package` first."""

import argparse
import json
import statistics
import subprocess
import tempfile
from pathlib import Path

from bench import workload
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put
from rig.processes import WORK

FLAGS = 1000
STARTS = 5


def java(*arguments: object) -> str:
    built = WORK / "sdks/java/target"
    # The default collector depends on the number of CPUs.
    command = ["java", "-XX:+UseG1GC", "-cp", f"{built}/classes:{built}/dependency/*"]
    command += ["app.Main", "bench", *map(str, arguments)]
    return subprocess.check_output(command, text=True)


def load(cluster: Cluster, folder: Path) -> None:
    """Gives both engines the same number of flags, each with the workload's rules."""
    imported = workload.pennon()
    rollout = imported["rules"][-1]["serve"]["rollout"]
    rollout |= {"algorithm": "launchdarkly", "salt": "f.f."}
    cluster.flag("imported", imported)
    cluster.flag("tracked", workload.pennon(), track=True)
    keys = ["f", *(f"other-{n}" for n in range(FLAGS - 3))]
    cluster.write(
        *(put("flag", key, BOOLEAN) for key in keys),
        *(put("policy", key, workload.pennon()) for key in keys),
    )
    keys += ["imported", "tracked"]
    flags = {key: workload.launchdarkly() | {"key": key} for key in keys}
    (folder / "launchdarkly.json").write_text(json.dumps({"flags": flags}))
    subjects = {"subjects": workload.SUBJECTS, "probes": workload.PROBES}
    (folder / "workload.json").write_text(json.dumps(subjects))


def report_starts(url: str, folder: Path) -> None:
    runs = [
        (java("start-pennon", url).split(), java("start-launchdarkly", folder).split())
        for _ in range(STARTS)
    ]
    for column, name in enumerate(["Start, CPU seconds", "Heap and non-heap, MiB"]):
        ours, theirs = (
            statistics.median(float(run[engine][column]) for run in runs)
            for engine in range(2)
        )
        figures = f"Pennon {ours:.2f}, LaunchDarkly {theirs:.2f}"
        print(f"{name}: {figures}; ratio {ours / theirs:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=21)
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name)) as cluster:
        load(cluster, Path(name))
        print(java("evaluate", cluster.urls[0], name, rounds), end="", flush=True)
        report_starts(cluster.urls[0], Path(name))


if __name__ == "__main__":
    main()
