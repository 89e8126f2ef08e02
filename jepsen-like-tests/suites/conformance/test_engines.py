"""Compares random flags with each vendor's Python engine. No subject may change variant.

SEED and SUBJECTS (20000) vary the comparison.
"""

import json
import logging
import os
import random

import pytest
from conformance import generate, importer
from ldclient import Context
from ldclient.impl.evaluator import Evaluator
from ldclient.impl.events.types import EventFactory
from ldclient.impl.model import FeatureFlag, Segment
from openfeature.contrib.tools.flagd.core import FlagdCore
from openfeature.evaluation_context import EvaluationContext
from yggdrasil_engine.engine import UnleashEngine

SEED, SUBJECTS = os.getenv("SEED", "1"), int(os.getenv("SUBJECTS", "20000"))


def subjects():
    return map(generate.subject, range(SUBJECTS))


def launchdarkly(node, document):
    flags = {key: FeatureFlag(one) for key, one in document["flags"].items()}
    segments = {key: Segment(one) for key, one in document["segments"].items()}
    engine, events = Evaluator(flags.get, segments.get, None), EventFactory(False)
    for key, attributes in subjects():
        user, org = (
            {"key": key, **attributes},
            {"key": f"org-{random.randrange(200)}", **generate.subject(0)[1]},
        )
        context = random.choice(
            [
                {"kind": "user", **user},
                {"kind": "org", **org},
                {"kind": "multi", "user": user, "org": org},
            ]
        )
        ours, parsed = (
            node.values(*importer.from_launchdarkly(context)),
            Context.from_dict(context),
        )
        for name, flag in flags.items():
            yield (
                name,
                context,
                ours[name],
                engine.evaluate(flag, parsed, events).detail.value,
            )


def unleash(node, document):
    engine = UnleashEngine()
    assert not engine.take_state(json.dumps(document))
    for key, attributes in subjects():
        context = {
            random.choice(["userId", "userId", "sessionId"]): key,
            "currentTime": attributes.get("since", "2025-01-01T00:00:00Z"),
            "properties": {name: str(value) for name, value in attributes.items()},
        }
        ours = node.values(*importer.from_unleash(context))
        for name in (feature["name"] for feature in document["features"]):
            theirs, variant = (
                engine.get_variant(name, context).variant,
                importer.unleash_variant(ours, name),
            )
            yield (
                name,
                context,
                (ours[name], variant["name"], variant.get("payload")),
                (theirs.feature_enabled, theirs.name, theirs.payload or None),
            )


def flagd(node, document):
    engine = FlagdCore()
    engine.set_flags(json.dumps(document))
    for key, attributes in subjects():
        ours, context = node.values(key, attributes), EvaluationContext(key, attributes)
        for name in document["flags"]:
            yield (
                name,
                (key, attributes),
                ours[name] or "default",
                engine.resolve_string_value(name, "default", context).value,
            )


@pytest.mark.parametrize(
    ("engine", "sdk"),
    [(launchdarkly, "python"), (unleash, "python"), (flagd, "flagd-0.19,python")],
)
def test_no_subject_changes_variant(cluster, engine, sdk):
    logging.disable()
    node = importer.Node(cluster)
    random.seed(SEED)
    vendor, differing = engine.__name__, set()
    document = getattr(generate, vendor)()
    with node.imported(vendor, document, "--sdk", sdk) as report:
        inexact = [flag for flag in report.values() if flag["status"] != "exact"]
        assert not inexact, inexact
        for name, context, ours, theirs in engine(node, document):
            if ours != theirs and name not in differing:
                differing.add(name)
                flag = (
                    document["flags"][name]
                    if "flags" in document
                    else document["features"][int(name[1:])]
                )
                print(
                    f"  {name}: {ours}, expected {theirs}, for {context}\n    {json.dumps(flag)}"
                )
    print(
        f"{vendor}: {len(differing)} of {generate.FLAGS} flags differ for {SUBJECTS} subjects (seed {SEED})"
    )
    assert not differing
