"""Imports into a real node, and the context mappings of the migration pages."""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

from rig.cluster import Cluster
from rig.documents import Document


class Node:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # One connection for all evaluations, of which there are tens of thousands.
        self.http = cluster.connect()

    @contextlib.contextmanager
    def imported(self, vendor: str, document: Any, *options: str) -> Iterator[Document]:
        """Gives the importer's report by flag, and deletes everything afterwards."""
        line = f"import --from {vendor} -f - --env production --yes"
        # A refused flag gives exit code 7.
        text = json.dumps(document)
        report = self.cluster.json(line, *options, input=text, codes=(0, 7))
        yield {flag["key"]: flag for flag in report["flags"]}
        kinds = [
            ("policy", "flags", {"environment": "production"}),
            ("flag", "flags", {}),
            ("segment", "segments", {"environment": "production"}),
        ]
        if deletes := [
            {"op": "delete", "kind": kind, "key": one["key"], **scope}
            for kind, name, scope in kinds
            for one in report[name]
            if one["status"] != "refused"
        ]:
            self.cluster.call("changes", deletes)

    def values(self, key: str, attributes: Document) -> Document:
        path = "/v1/environments/production/evaluate?limit=1000"
        body = json.dumps({"subject_key": key, "attributes": attributes}).encode()
        self.http.request("POST", path, body, {"Content-Type": "application/json"})
        response = self.http.getresponse()
        assert response.status == 200, (body, response.read())
        page = json.load(response)
        assert "next" not in page
        return {item["flag"]: item["value"] for item in page["items"]}


def from_launchdarkly(context: Document) -> tuple[str, Document]:
    context = dict(context)
    if "kind" not in context:
        context |= context.pop("custom", {})
    kind = context.pop("kind", "user")
    kinds = {
        name: {"anonymous": False, **one}
        for name, one in (context if kind == "multi" else {kind: context}).items()
    }
    names, user = list(kinds), kinds.pop("user", {})
    return user.pop("key", ""), {**user, **kinds, "kind": names}


def from_unleash(context: Document) -> tuple[str, Document]:
    attributes = {**(context.get("properties") or {}), **context, "properties": None}
    attributes["$now"] = attributes.pop("currentTime", None)
    return attributes.pop("userId", None) or "", attributes


def unleash_variant(values: Document, name: str) -> Any:
    return values.get(f"{name}/variant", {"name": "disabled", "enabled": False})
