"""`for_subject`, outcome ids, the test client with real rules, and the manual's examples."""

import json
import re
import sys
import uuid
from pathlib import Path

import pennon
import pytest
from openfeature.evaluation_context import EvaluationContext
from openfeature.track import TrackingEventDetails
from pennon.openfeature import PennonProvider
from pennon.testing import Read, TestClient
from rig.cluster import Cluster
from rig.documents import OFF, ON, put, when
from rig.processes import ROOT, run, until

GERMAN = {"country": "DE"}


@pytest.fixture
def snapshot_file(cluster: Cluster, tmp_path: Path) -> Path:
    cluster.flag("checkout.new-ui", when("country", "in", "DE"))
    snapshot = cluster.call("environments/production/snapshot")
    file = tmp_path / "flags.json"
    file.write_text(json.dumps(snapshot, indent=2))
    return file


def test_a_subject_has_every_getter() -> None:
    flags = TestClient({"n": 3, "f": 0.5, "s": "x", "o": {"a": [1]}})
    flags.set("on", False, subjects={"42": True})
    user = flags.for_subject(42)
    assert user.is_enabled("on") and user.get_bool("on", default=False)
    assert user.get_bool("missing", default=True) and not user.is_enabled("missing")
    assert (user.get_int("n", default=0), user.get_int("f", default=7)) == (3, 7)
    assert repr(user.get_float("n", default=0.0)) == "3.0"
    assert user.get_str("s", default="") == "x"
    assert user.get_json("o", default=None) == {"a": [1]}
    assert user.details("on") == flags.details("on", 42)
    assert user.all_flags() == flags.all_flags(42)
    assert user.version == flags.version
    assert flags.exposures == []
    user.record_exposure("s")
    assert flags.exposures == [("s", "42", "value")]


def test_a_subject_gets_the_browser_flags_of_its_attributes(cluster: Cluster) -> None:
    cluster.flag("a", when("country", "in", "DE"))
    with pennon.Client(cluster.urls, environment="production") as flags:
        until(lambda: flags.browser_flags("ada") != "null")
        [found] = json.loads(flags.for_subject("ada", GERMAN).browser_flags())["flags"]
    assert (found["key"], found["value"]) == ("a", True)


def test_a_subject_keeps_its_version() -> None:
    flags = TestClient({"on": True})
    user = flags.for_subject("ada")
    flags.set("on", False)
    assert user.is_enabled("on") and not flags.for_subject("ada").is_enabled("on")


def test_a_stale_subject_follows_a_kill_switch(cluster: Cluster) -> None:
    cluster.write(put("environment", "production", {"staleness_bound_ms": 1000}))
    cluster.flag("a")
    with pennon.Client(cluster.urls, environment="production") as flags:
        user = flags.for_subject("ada")
        cluster.flag("a", OFF)
        until(lambda: user.details("a").reason, "DISABLED")


def test_a_subject_is_converted_once() -> None:
    class Plan:
        conversions = 0

        def __str__(self) -> str:
            Plan.conversions += 1
            return "pro"

    flags = TestClient({"on": True})
    attributes = {"org": {"plan": Plan()}}
    user = flags.for_subject("ada", attributes)
    attributes.clear()
    assert user.is_enabled("on") and user.is_enabled("on")
    assert flags.reads == [Read("on", "ada", {"org.plan": "pro"})] * 2
    assert Plan.conversions == 1


def test_an_unusable_flag_key_gives_a_subject_its_default() -> None:
    user = TestClient().for_subject(object(), object())
    assert user.get_int(None, default=7) == 7


def test_a_subject_tracks_without_its_own_attributes() -> None:
    flags = TestClient()
    user = flags.for_subject("ada", GERMAN)
    user.track("purchase", 2.5, {"category": "shoes"}, id="order-1")
    user.track("purchase")
    assert flags.outcomes == [("purchase", "ada", 2.5), ("purchase", "ada", None)]
    assert flags.outcome_attributes == [{"category": "shoes"}, {}]
    assert flags.outcome_ids == ["order-1", None]


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("INV/2026.1", "INV/2026.1"),
        (0, "0"),
        (1042.0, "1042"),
        (10.5, "10.5"),
        (1e20, "100000000000000000000"),
        (1e21, "1e+21"),
        (1e-7, "1e-7"),
        (2**70, "1180591620717411303424"),
        (uuid.UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        ("", None),
        (None, None),
    ],
)
def test_the_text_of_an_outcome_id(given: object, expected: str | None) -> None:
    flags = TestClient()
    flags.track("purchase", "ada", id=given)
    assert flags.outcome_ids == [expected]


def test_an_unusable_id_is_logged_once_and_its_outcomes_count(
    caplog: pytest.LogCaptureFixture,
) -> None:
    flags = TestClient()
    for given in (object(), {"order": 1}, True, float("nan")):
        flags.track("purchase", "ada", id=given)
    assert flags.outcome_ids == [None] * 4
    assert ["outcome id" in text for text in caplog.messages] == [True]


def test_the_provider_takes_pennon_id_out_of_the_attributes() -> None:
    flags = TestClient()
    details = TrackingEventDetails(2.5, {"pennonId": 1042, "category": "shoes"})
    PennonProvider(flags).track("purchase", EvaluationContext("ada"), details)
    assert flags.outcome_ids == ["1042"]
    assert flags.outcome_attributes == [{"category": "shoes"}]
    assert "pennonId" in details.attributes


def test_an_outcome_with_an_id_counts_once_and_is_no_loss(cluster: Cluster) -> None:
    cluster.metric("purchase")
    program = """
import pennon
flags = pennon.Client.from_env()
for copies in (2, 1):
    for _ in range(copies):
        flags.track("purchase", "ada", 49.9, id="INV/2026.1")
    assert flags.flush(60) == 0
"""
    for _ in range(2):
        done = run(sys.executable, "-c", program, env=cluster.client_environ())
        assert done.stderr == ""
    assert [event["id"] for event in cluster.events()] == ["1303279942-2363963904"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_test_client_serves_the_rules_of_a_file(
    snapshot_file: Path, encoding: str
) -> None:
    snapshot_file.write_text(snapshot_file.read_text(), encoding, newline="\r\n")
    with TestClient(snapshot_file=snapshot_file) as flags:
        found = flags.details("checkout.new-ui", "ada", GERMAN)
        assert (found.value, found.reason, found.fresh) == (True, "RULE_MATCH", True)
        assert not flags.is_enabled("checkout.new-ui", "ada")


def test_the_test_client_loads_a_cache_file(cluster: Cluster, tmp_path: Path) -> None:
    cluster.flag("a")
    file = tmp_path / "flags.cache"
    pennon.Client(cluster.urls, environment="production", cache_file=file).close()
    assert TestClient(snapshot_file=file).is_enabled("a")


def test_code_overrides_and_removes_a_flag_of_the_file(snapshot_file: Path) -> None:
    flags = TestClient({"checkout.new-ui": True}, snapshot_file=snapshot_file)
    assert flags.is_enabled("checkout.new-ui", "ada")
    flags.remove("checkout.new-ui")
    assert flags.details("checkout.new-ui", "ada").reason == "FLAG_NOT_FOUND"


def test_a_flag_of_the_file_follows_a_prerequisite_that_code_sets(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.flag("base", OFF)
    cluster.flag("top", ON | {"prerequisites": [{"flag": "base", "variants": ["on"]}]})
    file = tmp_path / "flags.json"
    file.write_text(json.dumps(cluster.call("environments/production/snapshot")))
    flags, changes = TestClient(snapshot_file=file), []
    flags.on_change(changes.append)
    assert not flags.is_enabled("top", "ada")
    flags.set("base", True)
    assert flags.is_enabled("top", "ada")
    assert [change.flags for change in changes] == [("base", "top")]


def test_an_unusable_snapshot_file_is_named(tmp_path: Path) -> None:
    file = tmp_path / "flags.json"
    with pytest.raises(FileNotFoundError, match="flags.json"):
        TestClient(snapshot_file=file)
    file.write_text("<html>")
    with pytest.raises(ValueError, match="flags.json"):
        TestClient(snapshot_file=file)


def test_the_test_client_lists_its_reads() -> None:
    flags = TestClient({"on": True})
    attributes = {"age": 42, "id": 2**64 - 1, "score": 0.5, "tags": ["a"], "new": True}
    flags.is_enabled("on", "ada", attributes)
    flags.pin().get_int("missing", 42, default=0)
    PennonProvider(flags).resolve_boolean_details(
        "on", False, EvaluationContext("bob", GERMAN)
    )
    flags.all_flags("ada")
    assert flags.reads == [
        Read("on", "ada", attributes),
        Read("missing", "42", {}),
        Read("on", "bob", GERMAN),
    ]


def test_the_examples_of_the_manual_run(cluster: Cluster, snapshot_file: Path) -> None:
    cluster.metric("purchase")
    page = (ROOT / "docs/clients/python.md").read_text()
    code = "".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL))
    # The later examples use the client that the first one closes.
    code = code.replace("flags.close()", "")
    code = code.replace("http://127.0.0.1:7400", cluster.urls[0])
    printed = run(sys.executable, "-c", code, cwd=snapshot_file.parent).stdout
    assert printed.splitlines() == ["new checkout", "rows: 20"]
    assert [event["id"] for event in cluster.events()] == ["order-1042"]
