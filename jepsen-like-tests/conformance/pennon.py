"""A real node, and the context mappings of the migration pages."""

import contextlib
import http.client
import json
import os
import re
import subprocess
import tempfile
import time
from pathlib import Path

PENNON = os.environ["PENNON_BIN"]


@contextlib.contextmanager
def start():
    with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("w") as log:
        options = (
            f"serve --data {folder}/data --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0"
        )
        with subprocess.Popen([PENNON, *options.split()], stderr=log) as process:
            try:
                for _ in range(300):
                    time.sleep(0.1)
                    text = Path(log.name).read_text()
                    node = "is ready" in text and Node(
                        re.search(r"http://([\d.:]+)", text)[1]
                    )
                    if node and node.call("cluster")["feature_level"] >= 5:
                        break
                yield node
            finally:
                process.kill()


class Node:
    def __init__(self, address):
        self.address, self.http = address, http.client.HTTPConnection(address)

    def call(self, path, body=None):
        self.http.request(
            "POST" if body else "GET",
            f"/v1/{path}",
            body and json.dumps(body).encode(),
            {"Content-Type": "application/json"},
        )
        response = self.http.getresponse()
        assert response.status == 200, (body, response.read())
        return json.load(response)

    @contextlib.contextmanager
    def imported(self, vendor, document, *options):
        """Gives the importer's report by flag, and deletes everything afterwards."""
        line = f"import --url http://{self.address} --from {vendor} -f - --env e --yes -o json"
        done = subprocess.run(
            [PENNON, *line.split(), *options],
            input=json.dumps(document),
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        report = json.loads(done.stdout)
        yield {flag["key"]: flag for flag in report["flags"]}
        kinds = [
            ("policy", "flags", {"environment": "e"}),
            ("flag", "flags", {}),
            ("segment", "segments", {"environment": "e"}),
        ]
        if deletes := [
            {"op": "delete", "kind": kind, "key": one["key"], **scope}
            for kind, name, scope in kinds
            for one in report[name]
            if one["status"] != "refused"
        ]:
            self.call("changes", deletes)

    def values(self, key, attributes):
        page = self.call(
            "environments/e/evaluate?limit=1000",
            {"subject_key": key, "attributes": attributes},
        )
        assert "next" not in page
        return {item["flag"]: item["value"] for item in page["items"]}


def from_launchdarkly(context):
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


def from_unleash(context):
    attributes = {**(context.get("properties") or {}), **context, "properties": None}
    attributes["$now"] = attributes.pop("currentTime", None)
    return attributes.pop("userId", None) or "", attributes


def unleash_variant(values, name):
    return values.get(f"{name}/variant", {"name": "disabled", "enabled": False})
