"""Generates clients from /openapi.json. With each, a program is linted, type-checked and run."""

import json
import shutil

import pytest
from rig.processes import WORK, run

FOLDER = WORK / "openapi-clients"


@pytest.fixture
def url(cluster, monkeypatch):
    status, document = cluster.request("GET", "/openapi.json")
    assert status == 200
    (FOLDER / "openapi.json").write_text(json.dumps(document))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    return cluster.url["n1"]


def test_typescript(cluster, url):
    for line in [
        "openapi-typescript openapi.json --output pennon.d.ts",
        "tsc",
        "eslint --max-warnings 0 client.ts",
        f"node client.js {url}",
    ]:
        run(*line.split(), cwd=FOLDER)
    assert cluster.json("flag get typescript/checkout")["value"]["type"] == "boolean"


def test_python(cluster, url):
    shutil.rmtree(FOLDER / "pennon_api", ignore_errors=True)
    for line in [
        """openapi-python-client generate --path openapi.json --config generator.yml
            --meta none --output-path pennon_api --fail-on-warning""",
        "mypy --strict --follow-imports silent client.py",
        f"python client.py {url}",
    ]:
        run(*line.split(), cwd=FOLDER)
    assert cluster.json("flag get python/checkout")["value"]["type"] == "boolean"
