"""Fixtures. `connect` runs a test with the Python client and with the JavaScript client."""

import json
import re
import subprocess
from pathlib import Path

import pennon
import pytest
from rig.processes import WORK


class PythonClient:
    def __init__(self, urls, **options):
        self.client = pennon.Client(urls, **options)
        self.seen = []
        self.client.on_change(lambda change: self.seen.extend(change.flags))

    def __getattr__(self, name):
        return getattr(self.client, name)

    def details(self, *arguments):
        found = self.client.details(*arguments)._asdict()
        return {name: value for name, value in found.items() if value is not None}

    def status(self):
        return vars(self.client.status())

    def changed(self):
        return self.seen


def snake(fields):
    return {re.sub("[A-Z]", r"_\g<0>", k).lower(): v for k, v in fields.items()}


def bigints(value):
    """Marks the integers that JSON.parse would round."""
    if isinstance(value, dict):
        return {name: bigints(item) for name, item in value.items()}
    if isinstance(value, list):
        return [bigints(item) for item in value]
    return (
        {"$bigint": str(value)} if type(value) is int and abs(value) > 2**53 else value
    )


def camel(name):
    return re.sub("_(.)", lambda found: found[1].upper(), name)


class NodeClient:
    """Calls the methods of a client in driver.mjs."""

    def __init__(self, urls, **options):
        if path := options.pop("ca_file", None):
            options["ca"] = Path(path).read_text()
        if "bootstrap" in options:
            options["bootstrap"] = options["bootstrap"].decode()
        for name in {"connect_timeout", "staleness_max"} & options.keys():
            options[f"{name}_ms"] = options.pop(name) * 1000
        self.process = subprocess.Popen(
            ["node", "--expose-gc", WORK / "sdks/driver.mjs"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        try:
            self.call("connect", urls, {camel(k): v for k, v in options.items()})
        except (ValueError, ConnectionError):
            self.process.communicate(timeout=60)
            raise

    def call(self, method, *arguments):
        self.process.stdin.write(
            json.dumps(bigints([method, *arguments])).encode() + b"\n"
        )
        self.process.stdin.flush()
        reply = json.loads(self.process.stdout.readline())
        if "error" in reply:
            kind = ValueError if reply["name"] == "TypeError" else ConnectionError
            raise kind(reply["error"])
        result = reply.get("result")
        return snake(result) if isinstance(result, dict) else result

    def __getattr__(self, name):
        return lambda *arguments: self.call(camel(name), *arguments)

    def close(self):
        if self.process.poll() is None:
            self.call("close")
            self.process.communicate(timeout=60)
        assert self.process.returncode == 0


@pytest.fixture(params=[PythonClient, NodeClient], ids=["python", "node"])
def connect(request):
    clients = []

    def open_client(urls, environment="production", **options):
        clients.append(request.param(urls, environment=environment, **options))
        return clients[-1]

    yield open_client
    for client in clients:
        client.close()
