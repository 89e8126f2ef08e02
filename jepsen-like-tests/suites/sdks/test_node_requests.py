"""Runs requests.test.mjs, and the examples of the JavaScript client's manual."""

import json
import re
from pathlib import Path

import pytest
from rig.cluster import Cluster
from rig.documents import when
from rig.processes import ROOT, WORK, run


@pytest.fixture
def shop(cluster: Cluster, tmp_path: Path) -> Path:
    """A folder with the packages and `flags.json`, the snapshot of the cluster."""
    cluster.metric("purchase")
    cluster.flag("checkout.new-ui", when("country", "in", "DE"))
    snapshot = cluster.call("environments/production/snapshot")
    (tmp_path / "flags.json").write_text(json.dumps(snapshot, indent=2))
    (tmp_path / "node_modules").symlink_to(WORK / "node_modules")
    return tmp_path


def test_subjects_outcome_ids_and_snapshot_files(cluster: Cluster, shop: Path) -> None:
    script = WORK / "sdks/requests.test.mjs"
    run("node", script, env=cluster.client_environ(), cwd=shop, timeout=300)


def example(word: str) -> str:
    page = (ROOT / "docs/clients/javascript.md").read_text()
    blocks: list[str] = re.findall(r"```js\n(.*?)```", page, re.DOTALL)
    [block] = [block for block in blocks if word in block]
    return block


def test_the_example_with_a_subject_runs(cluster: Cluster, shop: Path) -> None:
    start, close, _ = example("Client.connect").partition("await flags.close();")
    code = start + example("flags.for(") + close
    code = code.replace("http://127.0.0.1:7400", cluster.urls[0])
    printed = run("node", "--input-type=module", "-e", code, cwd=shop).stdout
    assert printed.splitlines() == ["new checkout", "rows: 20"]
    assert [event["id"] for event in cluster.events()] == ["order-1042"]


def test_the_example_with_a_snapshot_file_runs(shop: Path) -> None:
    done = run("node", "--input-type=module", "-e", example("snapshotFile"), cwd=shop)
    assert done.stderr == ""
