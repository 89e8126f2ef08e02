"""Fixtures. `connect` runs a test with the client of each language."""

import json
import re
import subprocess

import pennon
import pytest
from openfeature import api
from openfeature.evaluation_context import EvaluationContext
from pennon.openfeature import PennonProvider
from rig.processes import WORK, rust_example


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

    def all_flags(self, *arguments):
        found = self.client.all_flags(*arguments)
        return {flag: details._asdict() for flag, details in found.items()}

    def provider_details(self, kind, flag, default, context):
        api.set_provider_and_wait(PennonProvider(self.client))
        read = getattr(api.get_client(), f"get_{kind}_details")
        found = vars(read(flag, default, EvaluationContext(attributes=context)))
        api.clear_providers()
        return found | {"error_code": found["error_code"] and found["error_code"].value}

    def evaluate_many(self, flag, count):
        for n in range(count):
            self.client.is_enabled(flag, f"user-{n}")


class DrivenClient:
    """A client in another process: a line `[method, ...arguments]` in, a line of JSON out."""

    command = ()
    errors = (ValueError, ConnectionError, TimeoutError)

    def __init__(self, urls, **options):
        if "bootstrap" in options:
            options["bootstrap"] = options["bootstrap"].decode()
        self.process = subprocess.Popen(
            self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        try:
            self.call("connect", urls, options)
        except self.errors:
            self.process.communicate(timeout=60)
            raise

    def call(self, method, *arguments):
        self.process.stdin.write(json.dumps([method, *arguments]).encode() + b"\n")
        self.process.stdin.flush()
        reply = json.loads(self.process.stdout.readline())
        if "error" in reply:
            raise self.error_type(reply["name"])(reply["error"])
        return reply.get("result")

    def error_type(self, name):
        return {kind.__name__: kind for kind in self.errors}[name]

    def __getattr__(self, name):
        return lambda *arguments: self.call(name, *arguments)

    def close(self):
        if self.process.poll() is None:
            self.call("close")
            self.process.communicate(timeout=60)
        assert self.process.returncode == 0


class RustClient(DrivenClient):
    """It has only the methods and options that live reviews need, so it is not among CLIENTS."""

    @property
    def command(self):
        return (rust_example("driver"),)


class GoClient(DrivenClient):
    command = (WORK / "sdks/programs/go", "driver")


class JavaClient(DrivenClient):
    command = (WORK / "sdks/programs/java", "driver")

    def __init__(self, urls, **options):
        if options.get("connect_timeout"):
            # A new JVM on a busy machine needs seconds for its first request.
            options["connect_timeout"] += 8
        super().__init__(urls, **options)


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


class NodeClient(DrivenClient):
    """Translates names, units and large integers for driver.mjs."""

    command = ("node", "--expose-gc", WORK / "sdks/driver.mjs")

    def __init__(self, urls, **options):
        for name in {"connect_timeout", "staleness_max"} & options.keys():
            options[f"{name}_ms"] = options.pop(name) * 1000
        super().__init__(urls, **{camel(k): v for k, v in options.items()})

    def call(self, method, *arguments):
        result = super().call(camel(method), *bigints(list(arguments)))
        has_fields = isinstance(result, dict) and method != "all_flags"
        return snake(result) if has_fields else result

    def flush(self):
        return self.call("flush")["lost"]

    def error_type(self, name):
        return ValueError if name == "TypeError" else ConnectionError


CLIENTS = {
    "python": PythonClient,
    "node": NodeClient,
    "golang": GoClient,
    "java": JavaClient,
}
ALL_CLIENTS = {"rust": RustClient} | CLIENTS


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Marks the tests of a single client, by their `connect` parameter or their file's name."""
    by_file = {"python": "python", "node": "node", "web": "node", "go": "golang"}
    for item in items:
        parameters = item.callspec.params if hasattr(item, "callspec") else {}
        topic = item.path.stem.split("_")[1]
        if name := parameters.get("connect") or by_file.get(topic):
            item.add_marker(pytest.mark.client(name=name))


@pytest.fixture
def client_types():
    return CLIENTS


@pytest.fixture(scope="session")
def all_client_types():
    return ALL_CLIENTS


@pytest.fixture(params=CLIENTS)
def connect(request):
    clients = []

    def open_client(urls, environment="production", **options):
        client_type = ALL_CLIENTS[request.param]
        clients.append(client_type(urls, environment=environment, **options))
        return clients[-1]

    yield open_client
    for client in clients:
        client.close()
