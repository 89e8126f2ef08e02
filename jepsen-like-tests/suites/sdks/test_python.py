"""What is particular to the Python client."""

import functools
import json
import os
import subprocess
import sys
import urllib.request
from pathlib import Path

import pennon
import pytest
from openfeature import api
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEvent
from openfeature.exception import ProviderNotReadyError
from openfeature.track import TrackingEventDetails
from pennon._client import _read_text
from pennon.openfeature import PennonProvider
from pennon.testing import TestClient
from rig.documents import OFF, put, when
from rig.processes import ROOT, WORK, free_addresses, until

TEXT_FILES = json.loads((ROOT / "client/conformance/text-files.json").read_text())


def run(cluster, program):
    program = f"import os, pennon\nflags = pennon.Client.from_env()\n{program}"
    return subprocess.Popen(
        [sys.executable, "-u", "-c", program],
        env=cluster.client_environ(),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def test_the_package_is_installed_from_an_abi3_wheel():
    assert "site-packages" in pennon.__file__ and ".abi3." in pennon._native.__file__


def test_the_test_client_typed_getters_and_pins():
    flags = TestClient({"on": True, "n": 3, "f": 0.5, "s": "x", "o": {"a": [1]}})
    assert flags.get_bool("on", default=False) and flags.get_int("n", default=0) == 3
    assert flags.get_int("f", default=7) == flags.get_int("on", default=7) == 7
    assert repr(flags.get_float("n", default=0.0)) == "3.0"
    assert flags.get_str("s", default="") + flags.get_str("n", default="y") == "xy"
    assert flags.get_json("o", default=None) == {"a": [1]}

    pinned, changes = flags.pin(), []
    flags.on_change(lambda _: 1 / 0)
    unsubscribe = flags.on_change(changes.append)
    flags.set("on", False, subjects={"42": True}, track=True)
    assert pinned.is_enabled("on", "ada") and not flags.is_enabled("on", "ada")
    assert flags.is_enabled("on", 42) and pinned.version < flags.version
    unsubscribe()
    flags.remove("n")
    assert [change.flags for change in changes] == [("on",)]
    assert [one.subject_key for one in flags.exposures] == ["ada", "42"]
    flags.track("revenue", "ada", 2)
    flags.track("revenue", "ada", float("nan"))
    assert flags.outcomes == [("revenue", "ada", 2.0)]
    assert flags.status().events_dropped == 1
    assert (flags.flush(), flags.flush()) == (1, 0)
    assert flags.all_flags("42")["on"].value is True and len(flags.exposures) == 2
    assert sorted(pinned.all_flags().keys() - flags.all_flags().keys()) == ["n"]

    for key, subjects in [("two words", {}), ("s", {"ada": 1})]:
        with pytest.raises(ValueError, match=key):
            flags.set(key, "y", subjects=subjects)
    flags.set_stale(True)
    assert (flags.details("s").value, flags.details("s").fresh) == ("x", False)


def test_the_openfeature_provider():
    flags = TestClient({"on": True, "n": 3, "o": {"a": 1}})
    api.set_provider_and_wait(PennonProvider(flags))
    sdk, user, events = api.get_client(), EvaluationContext("ada"), []
    sdk.add_handler(ProviderEvent.PROVIDER_CONFIGURATION_CHANGED, events.append)
    flags.set("s", "x", subjects={"ada": "y"})
    assert until(lambda: events)[0].flags_changed == ["s"]
    found = sdk.get_string_details("s", "", user)
    assert (found.value, found.reason) == ("y", "TARGETING_MATCH")
    assert sdk.get_integer_value("n", 0) == sdk.get_float_value("n", 0.0) == 3
    assert sdk.get_object_value("o", {}) == {"a": 1}
    assert sdk.get_integer_details("on", 0).error_code.value == "TYPE_MISMATCH"
    assert sdk.get_boolean_details("no", True).error_code.value == "FLAG_NOT_FOUND"
    sdk.track("revenue", user, TrackingEventDetails(2.5))
    assert flags.outcomes == [("revenue", "ada", 2.5)]
    flags.set_stale(True)
    found = sdk.get_boolean_details("on", False)
    assert (found.value, found.reason) == (True, "STALE")
    api.shutdown()


def test_the_openfeature_provider_serves_the_off_variant(cluster):
    cluster.flag("killed", OFF)
    flags = pennon.Client(cluster.urls, environment="production")
    api.set_provider_and_wait(PennonProvider(flags))
    found = api.get_client().get_boolean_details("killed", True)
    assert (found.value, found.reason) == (False, "DISABLED")
    api.shutdown()
    flags.close()


def test_events_are_sent_at_exit(cluster):
    cluster.metric("purchase")
    process = run(cluster, "flags.track('purchase', 'ada')\ndel flags")
    process.communicate(timeout=60)
    assert process.returncode == 0
    assert [event["metric"] for event in cluster.events()] == ["purchase"]


def test_a_client_that_does_not_wait_logs_why_it_has_no_flags(cluster, caplog):
    with pennon.Client(cluster.urls, environment="no", connect_timeout=None) as flags:
        assert flags.details("a").reason == "NOT_READY"
        until(lambda: "404" in caplog.text)


@pytest.mark.parametrize("fork", ["os.fork", "__import__('ctypes').PyDLL(None).fork"])
def test_a_child_reconnects_and_outlives_its_parent_client(cluster, fork):
    cluster.flag("a")
    process = run(
        cluster,
        f"""
if {fork}() == 0:
    first = flags.details("a")
    flags.wait_until_fresh()
    os.write(1, f"{{first.value}}\\n".encode())
    input()
    print(flags.is_enabled("a"))
else:
    flags.close()
    os.write(1, b"True\\n")
    os.wait()
""",
    )
    try:
        assert process.stdout.readline() == process.stdout.readline() == "True\n"
        receipts = "environments/production/receipts"
        until(lambda: cluster.call(receipts)["connected"] == 1)
        cluster.write(put("policy", "a", when("x", "exists")), ack="delivered")
    finally:
        output = process.communicate("\n", timeout=60)[0]
    assert (output, process.returncode) == ("False\n", 0)


def test_gunicorn_workers_are_counted_and_send_their_exposures(cluster):
    cluster.flag("a", track=True)
    [address] = free_addresses(1)
    variables = cluster.client_environ() | {"PORT": address.split(":")[1]}
    server = subprocess.Popen([WORK / "sdks/programs/python"], env=variables)

    def get(key):
        with urllib.request.urlopen(f"http://{address}/a/{key}") as response:
            return json.load(response)

    try:
        until(lambda: get("")["fresh"])
        # The master and the one worker that has had a request. The others have not connected.
        assert cluster.disable("a") == (2, 2)
        assert [get(key)["value"] for key in range(20)] == [False] * 20
    finally:
        server.terminate()
        server.wait(60)
    assert len(cluster.events()) == 20


def test_flush_reports_and_logs_dropped_events(cluster, caplog):
    cluster.flag("a", track=True)
    options = {"environment": "production", "exposure_capacity": 10}
    with pennon.Client(cluster.urls, **options) as flags:
        cluster.stop("n1")
        for key in range(5000):
            flags.is_enabled("a", key)
        until(lambda: "did not fit in the queue" in caplog.text)
        cluster.start("n1")
        lost = flags.flush(120)
        assert 0 < lost == flags.status().events_dropped
        assert lost + flags.status().events_sent == 5000
        assert flags.flush() == 0
    flags.is_enabled("a")
    assert "the client is closed" not in caplog.text
    for _ in range(2):
        flags.track("purchase", "ada")
    assert caplog.text.count("the client is closed") == 1


@pytest.mark.parametrize(
    "options",
    [
        {"exposure_capacity": 0},
        {"exposure_capacity": -1},
        {"fork_timeout": -1},
        {"token": "a", "token_file": "b"},
    ],
)
def test_an_invalid_option_is_named(options):
    with pytest.raises(ValueError, match=next(iter(options)).replace("_", ".")):
        pennon.Client(f"http://{free_addresses(1)[0]}", environment="e", **options)


@pytest.mark.parametrize("case", TEXT_FILES["cases"], ids=lambda case: case["why"])
def test_only_the_byte_order_mark_chooses_the_encoding(
    case: dict[str, str], tmp_path: Path
) -> None:
    file = tmp_path / "token"
    file.write_bytes(bytes.fromhex(case["hex"]))
    if case["text"] is None:
        with pytest.raises(ValueError, match="save it as UTF-8"):
            _read_text(file)
    else:
        assert _read_text(file) == case["text"]


def test_a_token_can_come_from_a_pipe(cluster):
    reader, writer = os.pipe()
    os.write(writer, cluster.token("server").encode())
    os.close(writer)
    options = {"environment": "production", "token_file": f"/dev/fd/{reader}"}
    with pennon.Client(cluster.urls, **options) as flags:
        assert flags.status().fresh
    os.close(reader)


@pytest.mark.parametrize("number", [1234567890123456789, -(2**63), 2**64 - 1])
def test_integer_variants_are_exact(cluster, number):
    cluster.flag("n", type="number", variants={"on": number, "off": 0})
    with pennon.Client(cluster.urls, environment="production") as flags:
        assert flags.get_int("n", default=0) == number
    assert TestClient({"n": number}).get_int("n", default=0) == number


@pytest.fixture
def provider_events():
    """The provider's state changes, in order."""
    events = []
    for name in ("READY", "STALE", "ERROR"):
        event = ProviderEvent[f"PROVIDER_{name}"]
        api.add_handler(event, functools.partial(note_event, events, name))
    yield events
    api.shutdown()


def note_event(events, name, details):
    if details.provider_name == "pennon":
        events.append(name)


def provider_status():
    return api.get_client().get_provider_status().value


def test_a_provider_that_starts_from_a_cache_is_stale(cluster, provider_events):
    options = {"environment": "production", "cache_file": cluster.folder / "cache"}
    pennon.Client(cluster.urls, **options).close()
    cluster.stop("n1")
    with pennon.Client(cluster.urls, **options) as flags:
        api.set_provider_and_wait(PennonProvider(flags))
        until(provider_status, "STALE")
        cluster.start("n1")
        until(provider_status, "READY")
        # The first READY is the SDK's own.
        until(lambda: provider_events.count("READY"), 2)
        assert set(provider_events) == {"READY", "STALE"}


def test_shutting_the_provider_down_sends_the_events(cluster):
    cluster.flag("a", track=True)
    with pennon.Client(cluster.urls, environment="production") as flags:
        api.set_provider_and_wait(PennonProvider(flags))
        api.get_client().get_boolean_value("a", False, EvaluationContext("ada"))
        api.clear_providers()
        assert len(cluster.events()) == 1


def test_a_provider_reports_a_rejected_token_until_it_is_replaced(
    cluster, provider_events, monkeypatch
):
    # If `initialize` waited for its timeout, this test would not end.
    monkeypatch.setattr("pennon.openfeature.INITIALIZE_TIMEOUT", 3600)
    token, file = cluster.token("server"), cluster.folder / "secret"
    tokens = cluster.json("token list")["items"]
    [created] = [one for one in tokens if one["value"]["kind"] == "server"]
    file.write_text("wrong")
    options = {"environment": "production", "connect_timeout": None}
    with pennon.Client(cluster.urls, token_file=file, **options) as flags:
        with pytest.raises(ProviderNotReadyError, match="invalid token"):
            api.set_provider_and_wait(PennonProvider(flags))
        assert provider_status() == "ERROR"
        file.write_text(token)
        until(lambda: provider_events, ["ERROR", "READY"])
        cluster.cli("token revoke --ack applied", created["key"])
        until(lambda: provider_events, ["ERROR", "READY", "ERROR"])
        assert provider_status() == "ERROR" and flags.status().token_rejected


def test_a_timeout_expires_under_a_frozen_clock(monkeypatch):
    monkeypatch.setattr("time.monotonic", lambda: 1.0)
    with pytest.raises(ConnectionError):
        pennon.Client(
            [f"http://{free_addresses(1)[0]}"],
            environment="production",
            connect_timeout=0.1,
        )
