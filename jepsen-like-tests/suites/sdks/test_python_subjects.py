"""How the Python client converts subject keys and attributes."""

import collections
import dataclasses
import datetime
import decimal
import enum
import fractions
import json
import types
import uuid

import bson
import numpy
import pennon
import pydantic
import pytest
import ulid
from django.utils.functional import SimpleLazyObject, lazystr
from pennon._subject import normalize
from pennon.testing import TestClient
from rig.documents import when
from rig.processes import ROOT

VECTORS = json.loads((ROOT / "client/conformance/host-values.json").read_text())
OBJECT_ID = "507f1f77bcf86cd799439011"
ULID = "01ARZ3NDEKTSV4RRFFQ69G5FAV"


@dataclasses.dataclass
class Org:
    plan: str
    seats: int


class OrgModel(pydantic.BaseModel):
    plan: str
    seats: int


TAGS = {
    "$int": int,
    "$float": float,
    "$decimal": decimal.Decimal,
    "$bytes": bytes.fromhex,
    "$time": datetime.datetime.fromisoformat,
    "$uuid": uuid.UUID,
    "$enum": lambda value: enum.Enum("Plan", {"MEMBER": value}).MEMBER,
    "$text": lambda text: type("Text", (), {"__str__": lambda _: text})(),
    "$json": lambda form: type("Json", (), {"__json__": lambda _: form})(),
    "$record": lambda fields: Org(**fields),
    "$map": dict,
    "$set": set,
    "$opaque": lambda _: object(),
}


def native(value):
    if isinstance(value, list):
        return [native(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {name: native(item) for name, item in value.items()}
    for tag, content in fields.items():
        if tag.startswith("$"):
            return TAGS[tag](content)
    return fields


@pytest.mark.parametrize("vector", VECTORS["keys"], ids=lambda vector: vector["why"])
def test_key_vectors(vector, caplog):
    flags, key = TestClient(), native(vector["value"])
    flags.set("a", True, track=True)
    assert flags.is_enabled("a", key)
    flags.track("purchase", key)
    keys = [event.subject_key for event in [*flags.exposures, *flags.outcomes]]
    assert keys == ([vector["key"]] * 2 if vector["key"] else [])
    assert len(caplog.messages) == (0 if vector["usable"] else 1)


@pytest.mark.parametrize(
    "vector", VECTORS["attributes"], ids=lambda vector: vector["why"]
)
def test_attribute_vectors(vector, caplog):
    flags, attributes = TestClient({"a": True}), native(vector["value"])
    for _ in range(2):
        flags.details("a", "u", attributes)
    logged = sorted(message.split("'")[1] for message in caplog.messages)
    assert logged == sorted(vector["ignored"])

    found = normalize("a", "u", attributes, set())[2]
    for name, value in attributes.items():
        if isinstance(value, set):
            found[name].sort()
    # As text, because True == 1.
    expected = json.dumps(vector["attributes"], sort_keys=True)
    assert json.dumps(found, sort_keys=True) == expected


@pytest.mark.parametrize(
    ("key", "text"),
    [
        (bson.ObjectId(OBJECT_ID), OBJECT_ID),
        (bson.Int64(2**62 + 1), str(2**62 + 1)),
        (ulid.ULID.from_str(ULID), ULID),
        (lazystr("ada"), "ada"),
        (SimpleLazyObject(lambda: "ada"), "ada"),
        (SimpleLazyObject(lambda: 2**62 + 1), str(2**62 + 1)),
        (collections.UserString("ada"), "ada"),
        (fractions.Fraction(84, 2), "42"),
        (numpy.uint64(2**64 - 1), str(2**64 - 1)),
        (numpy.float32(42), "42"),
        (numpy.str_("ada"), "ada"),
        (numpy.array(42), "42"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_keys_from_libraries_reach_their_targets(key, text, caplog):
    flags = TestClient()
    flags.set("a", False, subjects={text: True})
    assert flags.is_enabled("a", key)
    assert caplog.messages == []


def test_attributes_from_libraries_match_rules(cluster, caplog):
    org = {"plan": "pro", "seats": 3}
    records = [Org(**org), OrgModel(**org), types.SimpleNamespace(**org)]
    records += [collections.namedtuple("Org", org)(**org)]
    records += [SimpleLazyObject(lambda: Org(**org)), SimpleLazyObject(lambda: org)]
    texts = [lazystr("pro"), b"pro", {"pro": 1}.keys(), {1: "pro"}.values()]
    texts += [numpy.array(["free", "pro"]), collections.deque(["pro"])]
    cases = [
        (when("x.plan", "in", "pro"), records),
        (when("x", "in", "pro"), texts),
        (when("x", "in", OBJECT_ID), [bson.ObjectId(OBJECT_ID)]),
        (when("x", "in", True), [numpy.True_, numpy.array([True])]),
        (when("x", "in", 1000), [numpy.int16(1000), numpy.datetime64(10**9, "ns")]),
        (when("x", "in", 1000), [range(999, 1001), numpy.arange(999.0, 1001.0)]),
    ]
    with pennon.Client(cluster.urls, environment="production") as flags:
        for policy, values in cases:
            flags.wait_for(cluster.flag("a", policy), 60)
            for value in values:
                assert flags.is_enabled("a", "u", {"x": value}), value
        flags.wait_for(cluster.flag("a", when("plan", "in", "pro")), 60)
        assert all(flags.is_enabled("a", "u", record) for record in records)
    assert caplog.messages == []


def test_an_iterator_is_not_used_up_and_warnings_are_bounded(caplog):
    flags, items = TestClient(), iter(["secret"])
    for n in range(1000):
        flags.details("a", "u", {f"name-{n}": items})
    assert list(items) == ["secret"]
    assert caplog.messages[0] == (
        "attribute 'name-0' has an unusable list_iterator; it is ignored"
    )
    assert caplog.messages[-1] == "further unusable attributes are not reported"
    assert len(caplog.messages) < 300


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
    missing = [None, float("nan"), float("inf"), 10**5000, object(), b"\xff", 1j, cycle]
    missing += [Hostile(a=1), Endless(), decimal.Decimal("sNaN"), range(10**12)]
    missing += [decimal.Decimal("1e999999999"), SimpleLazyObject(lambda: 1 / 0)]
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


def test_a_dataclass_gives_its_text_and_its_fields():
    @dataclasses.dataclass
    class Named(Org):
        def __str__(self):
            return "acme"

    attributes = {"org": Named("pro", 3), "day": datetime.date(1970, 1, 2)}
    expected = {"org": "acme", "org.plan": "pro", "org.seats": 3, "day": 86_400_000}
    assert normalize("a", "u", attributes, set())[2] == expected
