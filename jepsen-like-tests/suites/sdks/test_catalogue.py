"""The decision catalogue and the bucketing vectors, through a node and an installed client."""

import json

import pytest
from rig.cluster import Cluster
from rig.documents import BOOLEAN, ON, put
from rig.processes import ROOT

TESTDATA = ROOT / "evaluator/testdata"
THEMES = sorted(TESTDATA.glob("decisions/*.json"))
VECTORS = sorted(TESTDATA.glob("bucket-*.jsonl"))
assert THEMES and VECTORS


@pytest.fixture(scope="module", params=THEMES, ids=lambda path: path.stem)
def theme(request, tmp_path_factory):
    """Loads a theme, and maps its versions to those of the cluster."""
    theme = json.loads(request.param.read_text())
    writes = [
        (one["changed_at"], put(kind, key, one[field]))
        for kind, field, objects in [
            ("flag", "config", theme["flags"]),
            ("policy", "policy", theme["flags"]),
            ("segment", "policy", theme["segments"]),
        ]
        for key, one in objects.items()
    ]
    with Cluster(tmp_path_factory.mktemp("theme")) as cluster:
        cluster.write(*(write for _, write in writes))
        versions = {0: 0}
        for at in sorted({at for at, _ in writes}):
            changes = [write for when, write in writes if when == at]
            versions[at] = cluster.write(*changes)["version"]
        yield cluster, theme["decisions"], versions


def test_decisions(theme, connect):
    cluster, decisions, versions = theme
    client = connect(cluster.urls, exposures="off")
    for decision in decisions:
        subject, answer = decision["subject"], decision["answer"]
        expected = answer | {
            "config_version": versions[answer["config_version"]],
            "exposure_due": decision["exposure_due"],
            "fresh": True,
        }
        found = client.details(decision["flag"], subject["key"], subject["attributes"])
        for name in ("version", "age", "age_ms"):
            found.pop(name, None)
        # These flags have no metadata, which Python gives as an empty mapping.
        assert not found.pop("metadata", None)
        expected = {k: v for k, v in expected.items() if v is not None and k != "flag"}
        assert found == expected, decision
        assert isinstance(found.get("value"), bool) == isinstance(answer["value"], bool)


def vector(name, row):
    """A rollout, the value to bucket, and the expected fields."""
    rollout = {"bucket_by": "value", "weights": [{"variant": "on", "weight": 1}]}
    if name.endswith("layers"):
        layer, value, slot = row
        layer = {"key": layer, "range": [slot, slot + 1]}
        rollout["experiment"] = {
            "key": f"{hash(layer['key'])}-{slot}".lstrip("-"),
            "layer": layer,
        }
        return rollout, value, {"reason": "SPLIT"}
    if name.endswith("vendors"):
        rollout["algorithm"], *row = row
    salt, value, total, bucket, *place = row
    if value == "" and not name.endswith("vendors"):
        # An empty value is not bucketed. The hash covers salt and value together.
        salt, value = salt[:-1], salt[-1:]
        bucket = bucket if value else None
    weights = [weight for _, weight in total] if place else [total]
    rollout["salt"] = salt
    rollout["weights"] = [
        {"variant": f"v{n}", "weight": weight} for n, weight in enumerate(weights)
    ]
    expected = {"bucket": bucket} | ({"variant": f"v{place[0]}"} if place else {})
    return rollout, value, expected


@pytest.fixture(scope="module", params=VECTORS, ids=lambda path: path.stem)
def vectors(request, tmp_path_factory):
    """Loads each distinct rollout as a rule that the attribute `rule` selects."""
    rows = request.param.read_text().rstrip("\n").split("\n")
    rules, cases = {}, []
    for row in rows:
        rollout, value, expected = vector(request.param.stem, json.loads(row))
        n = rules.setdefault(json.dumps(rollout), len(rules))
        cases.append((f"f{n // 500}", {"rule": n, "value": value}, expected))
    flags = {}
    for rollout, n in rules.items():
        flags.setdefault(f"f{n // 500}", []).append(
            {
                "when": [{"attribute": "rule", "op": "in", "values": [n]}],
                "serve": {"rollout": json.loads(rollout)},
            }
        )
    variants = BOOLEAN["variants"] | {f"v{n}": True for n in range(200)}
    with Cluster(tmp_path_factory.mktemp("vectors")) as cluster:
        for key, rules in flags.items():
            cluster.flag(key, ON | {"rules": rules}, variants=variants)
        yield cluster, cases


def test_bucketing(vectors, connect):
    cluster, cases = vectors
    client = connect(cluster.urls, exposures="off", connect_timeout=60)
    for flag, attributes, expected in cases:
        found = client.details(flag, "user", attributes)
        assert found["reason"] == "SPLIT"
        assert {name: found.get(name) for name in expected} == expected, attributes
