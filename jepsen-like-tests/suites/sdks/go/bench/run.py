"""Times the Go client beside LaunchDarkly's Go SDK, which runs offline from a file."""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from bench import workload
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put

FLAGS = ["f", *(f"f{n}" for n in range(999))]


def main() -> None:
    # With LaunchDarkly's bucketing, the two must agree on every subject.
    twin = workload.pennon()
    twin["rules"][-1]["serve"]["rollout"] |= {
        "algorithm": "launchdarkly",
        "salt": "f.f.",
    }
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name)) as cluster:
        folder = Path(name)
        cluster.write(*(put("flag", key, BOOLEAN) for key in FLAGS))
        cluster.write(*(put("policy", key, workload.pennon()) for key in FLAGS))
        files = {
            "pennon.json": cluster.call("environments/production/snapshot"),
            "launchdarkly.json": {
                "flags": {key: workload.launchdarkly() | {"key": key} for key in FLAGS}
            },
            "subjects.json": {
                kind: [{"key": key, **fields} for key, fields in subjects]
                for kind, subjects in [
                    ("subjects", workload.SUBJECTS),
                    ("probes", workload.PROBES),
                ]
            },
        }
        for file, content in files.items():
            (folder / file).write_text(json.dumps(content, separators=(",", ":")))
        cluster.flag("twin", twin)
        command = ["go", "run", ".", "-url", cluster.urls[0], "-data", name]
        subprocess.run([*command, *sys.argv[1:]], cwd=Path(__file__).parent, check=True)


if __name__ == "__main__":
    main()
