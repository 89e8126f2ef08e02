"""The default in the code, as the Python and JavaScript clients report it for the kit's `defaults`."""

import json
from collections import Counter
from typing import Any

import pytest
from openfeature.evaluation_context import EvaluationContext
from pennon.openfeature import PennonProvider
from rig.processes import WORK, run
from sdks import test_usage_kit as kit

node = kit.node


def totals(*reports: Any) -> Counter[tuple[str, str, str | None, bool | None]]:
    found: Counter[tuple[str, str, str | None, bool | None]] = Counter()
    for entry in (entry for report in reports for entry in report["counts"]):
        key = (entry["flag"], entry["result"], entry.get("name"), entry.get("default"))
        found[key] += entry["count"]
    return found


def check_reports(node: kit.Node) -> None:
    for n, case in enumerate(kit.KIT["defaults"]):
        assert totals(*node.reports[str(n)]) == totals(case), case["why"]


def perform(client: Any, read: Any, interface: str) -> None:
    if read["getter"] not in ("boolean", "enabled"):
        kit.perform(client, read, interface == "provider")
        return
    flag, default = read["flag"], read.get("default", False)
    subject = (read["key"], read["attributes"])
    if interface == "provider":
        context = EvaluationContext(*subject)
        PennonProvider(client).resolve_boolean_details(flag, default, context)
        return
    if interface == "subject":
        client = client.for_subject(*subject)
        subject = ()
    if read["getter"] == "enabled":
        client.is_enabled(flag, *subject)
    else:
        client.get_bool(flag, *subject, default=default)


@pytest.mark.parametrize("interface", ["client", "provider", "subject"])
def test_python_reports_its_defaults(node: kit.Node, interface: str) -> None:
    for n, case in enumerate(kit.KIT["defaults"]):
        with kit.open_client(node, n) as client:
            for read in case["reads"]:
                for _ in range(read["times"]):
                    perform(client, read, interface)
    check_reports(node)


@pytest.mark.parametrize("runtime", ["node", "provider", "edge"])
def test_javascript_reports_its_defaults(node: kit.Node, runtime: str) -> None:
    command = ["node", WORK / "sdks/usage.mjs", kit.KIT_FILE, node.url, runtime]
    found = json.loads(run(*command, "defaults", timeout=300).stdout)
    assert len(found["warnings"]) == len(kit.KIT["defaults"])
    check_reports(node)
