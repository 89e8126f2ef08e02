"""What is particular to the Python client."""

import collections
import datetime
import decimal
import enum
import json
import subprocess
import sys
import urllib.request
import uuid

import pennon
import pytest
from openfeature import api
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEvent
from openfeature.track import TrackingEventDetails
from pennon.openfeature import PennonProvider
from pennon.testing import TestClient
from rig.documents import OFF, put, when
from rig.processes import WORK, free_addresses, until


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


class Hostile(collections.UserDict):
    def __getitem__(self, key):
        raise RuntimeError

    def __float__(self):
        raise RuntimeError


class Endless(collections.UserDict):
    def items(self):
        return [("a", Endless()), ("b", Endless())]


def test_odd_subjects_never_raise(cluster):
    cluster.flag("has", when("x", "exists"))
    cluster.flag("is", when("x", "in", "a\ufffd", 1.5, 1e30, 0, str(uuid.UUID(int=1))))
    cluster.flag("nested", when("org.plan", "in", "pro"))
    cycle, loop = {"plan": "pro"}, []
    cycle["self"] = cycle
    loop.append(loop)
    epoch = datetime.datetime.fromtimestamp(0, datetime.UTC)
    missing = [None, float("nan"), float("inf"), 10**5000, object(), b"a", 1j, cycle]
    missing += [Hostile(a=1), Endless(), decimal.Decimal("sNaN")]
    matching = ["a\ud800", 10**30, decimal.Decimal("1.5"), uuid.UUID(int=1), epoch]
    matching += [(None, 0), {0}, [loop, float("nan"), 0], enum.Enum("E", {"A": 0}).A]
    with pennon.Client(cluster.urls, environment="production") as flags:
        for n, value in enumerate(missing):
            assert not flags.is_enabled("has", "u", {"x": value}), n
            assert flags.is_enabled("has", "u", {"y": value, "x": 1}), n
        for n, value in enumerate(matching):
            assert flags.is_enabled("is", "u", {"x": value}), n
        assert flags.is_enabled("nested", "u", {"org": cycle})
        assert not flags.is_enabled("nested", "u", {"org.plan": "free", "org": cycle})
        for odd in [*missing, *matching]:
            assert flags.is_enabled("has", odd, {"x": 1, 7: odd, "\udc00": odd})
            assert flags.details("has", "u", odd).variant == "off"
            assert flags.details(odd, "u").reason == "FLAG_NOT_FOUND"
            flags.track("metric", odd, odd)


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


def test_delivery_counts_each_gunicorn_worker(cluster):
    cluster.flag("a")
    [address] = free_addresses(1)
    variables = cluster.client_environ() | {"PORT": address.split(":")[1]}
    server = subprocess.Popen([WORK / "sdks/programs/python"], env=variables)
    try:
        # The master and four workers, none of which has had a request.
        receipts = "environments/production/receipts"
        until(lambda: cluster.call(receipts)["connected"] == 5)
        assert cluster.disable("a") == (5, 5)
        for _ in range(20):
            with urllib.request.urlopen(f"http://{address}/a/u") as response:
                assert json.load(response)["value"] is False
    finally:
        server.terminate()
        server.wait(60)
