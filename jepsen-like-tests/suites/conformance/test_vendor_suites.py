"""Runs the vendors' own test suites through the importer. A flag called exact must give the expected value.

They are not in the repository. CONFORMANCE_DIR names a folder with:
  launchdarkly   data/data-files/server-side-eval of launchdarkly/sdk-test-harness
  unleash        specifications of Unleash/client-specification
"""

import itertools
import json
import os
from collections import Counter
from pathlib import Path

import pytest
from conformance import importer
from ruamel.yaml import YAML

FOLDER = os.environ.get("CONFORMANCE_DIR")
TYPES = {"bool": [bool], "int": [int, float], "double": [int, float], "string": [str]}


def substitute(value, names):
    if isinstance(value, dict):
        return {
            substitute(key, names): substitute(one, names) for key, one in value.items()
        }
    if isinstance(value, list):
        return [substitute(one, names) for one in value]
    for name, replacement in names.items() if isinstance(value, str) else []:
        if value == f"<{name}>":
            return substitute(replacement, names)
        value = value.replace(f"<{name}>", str(replacement))
    return value


def launchdarkly(node, folder):
    for path in sorted(folder.glob("*.yml")):
        template = YAML(typ="safe", pure=True).load(path)
        constants, parameters = (
            template.pop("constants", {}),
            template.pop("parameters", [{}]),
        )
        for chosen in itertools.product(
            *(parameters if isinstance(parameters[0], list) else [parameters])
        ):
            suite = substitute(
                template,
                {
                    key: value
                    for one in (constants, *chosen)
                    for key, value in one.items()
                },
            )
            with node.imported("launchdarkly", suite["sdkData"]) as report:
                for case in suite["evaluations"]:
                    key, expected = case["flagKey"], case["expect"]
                    value = node.values(
                        *importer.from_launchdarkly(case["context"])
                    ).get(key)
                    # A typed getter returns the caller's default for another type.
                    if value is None or type(value) not in TYPES.get(
                        case.get("valueType"), [type(value)]
                    ):
                        value = case.get("default")
                    malformed = (
                        expected.get("reason", {}).get("errorKind") == "MALFORMED_FLAG"
                    )
                    yield (
                        f"{path.stem}: {case.get('name', key)}",
                        report.get(key),
                        value,
                        expected.get("value"),
                        malformed,
                    )


def unleash(node, folder):
    for path in sorted(folder.glob("[0-9]*.json")):
        suite = json.loads(path.read_text())
        with node.imported("unleash", suite["state"]) as report:
            for case in suite.get("tests", []) + suite.get("variantTests", []):
                key, expected = case["toggleName"], case["expectedResult"]
                values = node.values(*importer.from_unleash(case["context"]))
                value, flag = values.get(key, False), report.get(key)
                if isinstance(expected, dict):
                    value = {
                        **importer.unleash_variant(values, key),
                        "feature_enabled": value,
                    }
                    flag = report.get(f"{key}/variant", flag)
                yield (
                    f"{path.stem}: {case['description']}",
                    flag,
                    value,
                    expected,
                    False,
                )


@pytest.mark.skipif(
    not FOLDER, reason="CONFORMANCE_DIR names no folder of vendors' suites"
)
@pytest.mark.parametrize("suite", [launchdarkly, unleash])
def test_exact_flags_give_the_expected_values(cluster, suite):
    counts = Counter()
    cases = suite(importer.Node(cluster), Path(FOLDER, suite.__name__))
    for name, flag, value, expected, malformed in cases:
        status = flag["status"] if flag else "exact"
        if status != "exact":
            print(f"  {status}: {name}: {'; '.join(flag['details'])}")
        elif value != expected or isinstance(value, bool) != isinstance(expected, bool):
            status = "WRONG"
            print(f"  WRONG: {name}: {value!r}, expected {expected!r}")
        counts["malformed" if malformed and status != "WRONG" else status] += 1
    share = counts["exact"] / (counts.total() - counts["malformed"])
    print(
        f"{suite.__name__}: {counts.total()} cases, {dict(counts)}; {share:.1%} of the well-formed are exact"
    )
    assert not counts["WRONG"]
    assert share >= 0.95
