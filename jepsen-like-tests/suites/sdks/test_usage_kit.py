"""Counts, warnings and goodbyes of the clients, against a mock node that serves the kit."""

import json
import os
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pennon
import pytest
from openfeature.evaluation_context import EvaluationContext
from pennon.openfeature import PennonProvider
from pennon.testing import TestClient
from rig.processes import ROOT, WORK, run, until

KIT_FILE = ROOT / "client/conformance/usage.json"
KIT = json.loads(KIT_FILE.read_text())
STOPPED_FILE = ROOT / "client/conformance/stopped.json"
STOPPED = json.loads(STOPPED_FILE.read_text())
PINS_FILE = ROOT / "client/conformance/pins.json"
PINS = json.loads(PINS_FILE.read_text())
GETTERS = {
    "boolean": "get_bool",
    "string": "get_str",
    "integer": "get_int",
    "number": "get_float",
    "json": "get_json",
}
RESOLVERS = {
    "boolean": "resolve_boolean_details",
    "string": "resolve_string_details",
    "integer": "resolve_integer_details",
    "number": "resolve_float_details",
}


class Node(ThreadingHTTPServer):
    """Keeps what clients send, by the first segment of the path."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.reports: dict[str, list[Any]] = defaultdict(list)
        self.exposures: dict[str, list[Any]] = defaultdict(list)
        self.on_demand: set[tuple[str, str | None]] = set()  # resource and header
        self.snapshot = KIT["snapshot"]
        self.is_open = threading.Event()  # Requests for the snapshot wait for it.
        self.is_open.set()


class Handler(BaseHTTPRequestHandler):
    server: Node

    def do_GET(self) -> None:
        if self.path.startswith("/down/"):
            self.send_error(503)
        else:
            self.server.is_open.wait(60)
            self.respond(self.server.snapshot)

    def do_POST(self) -> None:
        name = self.path.split("/")[1]
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path.endswith("/usage"):
            self.server.reports[name].append(body | {"headers": self.headers})
        events = body.get("events", [])
        self.server.exposures[name] += events
        self.respond(
            {"results": [{"id": e["id"], "outcome": "accepted"} for e in events]}
        )

    def respond(self, document: object) -> None:
        resource = self.path.split("?")[0].split("/")[-1]
        self.server.on_demand.add((resource, self.headers["Pennon-On-Demand"]))
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Pennon-Usage", "2")
        self.send_header("Pennon-Cluster", "A")
        self.send_header("Pennon-Staleness-Ms", "0")
        self.send_header("Pennon-Staleness-Bound-Ms", "600000")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def node() -> Iterator[Node]:
    with Node() as node:
        threading.Thread(target=node.serve_forever).start()
        yield node
        node.shutdown()


def totals(*reports: Any) -> Counter[tuple[str, str, str | None]]:
    found: Counter[tuple[str, str, str | None]] = Counter()
    for entry in (entry for report in reports for entry in report["counts"]):
        found[entry["flag"], entry["result"], entry.get("name")] += entry["count"]
    return found


def check_case(node: Node, n: int, warnings: list[str]) -> None:
    case = KIT["cases"][n]
    fields = ("flag", "variant", "subject_key")
    exposures = [{name: e[name] for name in fields} for e in node.exposures[str(n)]]
    assert totals(*node.reports[str(n)]) == totals(case), case["why"]
    assert exposures == case["exposures"], case["why"]
    assert [text.split('"')[1] for text in warnings] == case["logged"], case["why"]


def check_metadata(found: list[Any]) -> None:
    for case, metadata in zip(KIT["provider"], found, strict=True):
        assert case["metadata"].items() <= metadata.items()


def perform(client: Any, read: Any, uses_provider: bool) -> Any:
    flag, getter = read["flag"], read["getter"]
    subject = (read.get("key", "ada"), read.get("attributes", {}))
    if uses_provider and getter in RESOLVERS:
        resolve = getattr(PennonProvider(client), RESOLVERS[getter])
        return resolve(flag, None, EvaluationContext(*subject))
    if getter in GETTERS:
        return getattr(client, GETTERS[getter])(flag, *subject, default=None)
    if getter == "all":
        return client.all_flags(*subject)
    if getter == "browser":
        return client.browser_flags(*subject)
    return (client.record_exposure if getter == "record" else client.details)(
        flag, *subject
    )


def open_client(node: Node, name: object) -> pennon.Client:
    return pennon.Client(f"{node.url}/{name}", environment="production", polling="only")


@pytest.mark.parametrize("uses_provider", [False, True])
def test_python_follows_the_kit(
    node: Node, caplog: pytest.LogCaptureFixture, uses_provider: bool
) -> None:
    for n, case in enumerate(KIT["cases"]):
        caplog.clear()
        with open_client(node, n) as client:
            for read in case["reads"]:
                for _ in range(read["times"]):
                    perform(client, read, uses_provider)
        check_case(node, n, caplog.messages)


def test_the_python_provider_sets_metadata(node: Node) -> None:
    with open_client(node, "provider") as client:
        check_metadata(
            [perform(client, read, True).flag_metadata for read in KIT["provider"]]
        )


def test_the_python_test_client_warns_and_exposes_no_wrong_type(
    caplog: pytest.LogCaptureFixture,
) -> None:
    client = TestClient()
    client.set("layout", "grid", track=True)
    assert not client.is_enabled("layout", "ada")
    assert (client.exposures, len(caplog.messages)) == ([], 1)


@pytest.mark.parametrize("runtime", ["node", "provider", "edge"])
def test_javascript_follows_the_kit(node: Node, runtime: str) -> None:
    command = ["node", WORK / "sdks/usage.mjs", KIT_FILE, node.url, runtime]
    found = json.loads(run(*command, timeout=300).stdout)
    for n, warnings in enumerate(found["warnings"]):
        check_case(node, n, warnings)
    if runtime == "provider":
        check_metadata(found["metadata"])
    assert {header for _, header in node.on_demand} == {
        "1" if runtime == "edge" else None
    }


def check_stopped_case(case: Any, warnings: list[str]) -> None:
    # A client without a node also logs its failed connections.
    warnings = [text for text in warnings if "reconnecting" not in text]
    stopped = [t for t in warnings if STOPPED["says"] in t and STOPPED["cause"] in t]
    logged = [text.split('"')[1] for text in warnings if text not in stopped]
    assert (len(stopped), logged) == (case["warnings"], case["logged"]), case["why"]


@pytest.mark.parametrize("uses_provider", [False, True])
def test_a_closed_python_client_warns_as_the_kit_says(
    node: Node, caplog: pytest.LogCaptureFixture, uses_provider: bool
) -> None:
    for case in STOPPED["cases"]:
        bootstrap = json.dumps(KIT["snapshot"]).encode()
        is_fresh = case["snapshot"] == "fresh"
        with pennon.Client(
            f"{node.url}/{'app' if is_fresh else 'down'}",
            environment="production",
            polling="only",
            exposures="off",
            stale_policy=case["stale_policy"],
            bootstrap=bootstrap if case["snapshot"] == "stale" else None,
            connect_timeout=None if case["snapshot"] == "none" else 60,
        ) as client:
            flags = client.pin() if case["pinned"] else client
            if case["closed"]:
                client.close()
            caplog.clear()
            for _ in range(3):
                perform(flags, case, uses_provider and not case["pinned"])
                check_stopped_case(case, caplog.messages)


@pytest.mark.parametrize("runtime", ["node", "provider"])
def test_a_closed_javascript_client_warns_as_the_kit_says(
    node: Node, runtime: str
) -> None:
    command = ["node", WORK / "sdks/stopped.mjs", STOPPED_FILE, KIT_FILE]
    found = json.loads(run(*command, node.url, runtime, timeout=300).stdout)
    for case, reads in zip(STOPPED["cases"], found, strict=True):
        assert len(reads) == 3
        for warnings in reads:
            check_stopped_case(case, warnings)


def count_pin_warnings(warnings: list[str]) -> int:
    return sum(PINS["says"] in text for text in warnings)


def check_stale_pin(values: list[Any], versions: list[int | None]) -> None:
    for case, value, version in zip(PINS["cases"], values, versions, strict=True):
        assert value == case["stale"], case["why"]
        assert version == PINS[case["from"]]["version"], case["why"]


def test_a_stale_python_pin_reads_as_the_kit_says_and_warns_once(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    node.snapshot = PINS["current"]
    node.is_open.clear()
    with pennon.Client(
        f"{node.url}/app",
        environment="production",
        polling="only",
        exposures="off",
        bootstrap=json.dumps(PINS["pinned"]).encode(),
        connect_timeout=None,
    ) as client:
        until(lambda: client.version)
        pinned = client.pin()
        node.is_open.set()
        until(lambda: client.status().fresh)

        # The result is fresh and has a value, and yet the read warns.
        assert not pinned.get_bool("sale", "ada", default=True)
        assert count_pin_warnings(caplog.messages) == 1

        flags = [case["flag"] for case in PINS["cases"]]
        values = [pinned.get_json(flag, "ada", default=None) for flag in flags]
        versions = [pinned.details(flag, "ada").version for flag in flags]
    check_stale_pin(values, versions)
    assert count_pin_warnings(caplog.messages) == 1


def test_a_stale_javascript_pin_reads_as_the_kit_says_and_warns_once(
    node: Node,
) -> None:
    node.snapshot = PINS["current"]
    command = ["node", WORK / "sdks/pins.mjs", PINS_FILE, f"{node.url}/app"]
    found = json.loads(run(*command, timeout=300).stdout)
    check_stale_pin(found["values"], found["versions"])
    assert count_pin_warnings(found["warningsOfFirst"]) == 1
    assert count_pin_warnings(found["warnings"]) == 1


def test_a_python_client_that_outlives_its_with_block_warns_once(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    options: Any = {"environment": "production", "polling": "only", "staleness_max": 1}
    with pennon.Client(f"{node.url}/app", **options) as client:
        pass
    caplog.clear()
    until(lambda: not client.status().fresh)
    assert client.is_enabled("split", "ada") and client.is_enabled("split", "ada")
    assert ["was closed" in text for text in caplog.messages] == [True]


def test_a_python_client_that_a_forked_child_closed_warns_once(node: Node) -> None:
    body = """
import logging
if os.fork() == 0:
    warnings = []
    logging.getLogger("pennon").addFilter(lambda line: warnings.append(line.getMessage()))
    client.close()
    client.is_enabled("switch", "ada")
    client.is_enabled("switch", "ada")
    os._exit(0 if ["was closed" in text for text in warnings] == [True] else 1)
assert os.wait()[1] == 0
"""
    run_python(node, body)


@pytest.mark.parametrize("header", [None, "1"])
def test_only_an_on_demand_client_sends_the_header(
    node: Node, connect: Any, header: str | None
) -> None:
    options = {"on_demand": True} if header else {}
    client = connect([f"{node.url}/app"], polling="only", **options)
    until(lambda: any(resource == "receipts" for resource, _ in node.on_demand.copy()))
    client.close()
    assert node.on_demand == {
        (name, header) for name in ("snapshot", "receipts", "usage")
    }


@pytest.mark.parametrize(("value", "header"), [("1", "1"), ("True", "1"), ("0", None)])
def test_on_demand_is_read_from_the_environment(
    node: Node, value: str, header: str | None
) -> None:
    env = os.environ | {
        "PENNON_URL": f"{node.url}/app",
        "PENNON_ENV": "production",
        "PENNON_ON_DEMAND": value,
    }
    python = "import pennon; pennon.Client.from_env(polling='only')"
    javascript = "require('pennon').Client.fromEnv({ polling: 'only' })"
    run(sys.executable, "-c", python, env=env)
    run("node", "-e", javascript, env=env, cwd=WORK)
    assert {found for _, found in node.on_demand} == {header}


def run_python(node: Node, body: str) -> None:
    script = f"""
import os, pennon
client = pennon.Client("{node.url}/app", environment="production", polling="only", host="web 1")
{body}"""
    run(sys.executable, "-c", script, env=os.environ | {"OTEL_SERVICE_NAME": "shop"})


def run_javascript(node: Node, body: str) -> None:
    options = "{ environment: 'production', polling: 'only', host: 'web 1' }"
    script = f"require('pennon').Client.connect('{node.url}/app', {options}).then((client) => {{ {body} }})"
    run("node", "-e", script, env=os.environ | {"OTEL_SERVICE_NAME": "shop"}, cwd=WORK)


def by_instance(node: Node) -> list[tuple[int, int]]:
    """The reads and goodbyes of each instance."""
    instances = defaultdict(list)
    for report in node.reports["app"]:
        instances[report["headers"]["Pennon-Client-Instance"]].append(report)
    return sorted(
        (totals(*reports).total(), sum(report["closing"] for report in reports))
        for reports in instances.values()
    )


@pytest.mark.parametrize("language", ["python", "javascript"])
def test_a_process_that_ends_by_itself_says_goodbye(node: Node, language: str) -> None:
    if language == "python":
        run_python(node, "client.is_enabled('switch', 'ada')")
    else:
        run_javascript(node, "client.isEnabled('switch', 'ada')")
    assert by_instance(node) == [(1, 1)]
    headers = node.reports["app"][-1]["headers"]
    assert headers["User-Agent"].startswith(f"pennon-{language}/0.")
    assert (headers["Pennon-Service"], headers["Pennon-Host"]) == ("shop", "web%201")


VERSION_PROGRAMS = {
    "python": """import json, os, pennon
pennon.Client(os.environ["URL"], environment="production", polling="only",
    service_version=json.loads(os.environ["OPTION"]))""",
    "node": """require('pennon').Client.connect(process.env.URL, { environment: 'production',
        polling: 'only', serviceVersion: JSON.parse(process.env.OPTION) ?? undefined })""",
    "edge": """const flags = new (require('pennon/edge').EdgeClient)(process.env.URL, { environment: 'production',
        pollTimeoutMs: 60000, serviceVersion: JSON.parse(process.env.OPTION) ?? undefined });
        flags.refresh().then(() => (flags.isEnabled('switch', 'ada'), flags.flush(60000)))""",
}


@pytest.mark.parametrize("runtime", VERSION_PROGRAMS)
@pytest.mark.parametrize(
    ("option", "attributes", "header"),
    [
        ("2.4 beta", "service.version=1", "2.4%20beta"),
        (None, "a=b, service.version = 2.4%2Bc ,d=e", "2.4%2Bc"),
        ("", "service.version=1", "1"),
        (None, "service.version=", None),
        (None, "", None),
    ],
)
def test_the_service_version_comes_from_the_option_or_from_opentelemetry(
    node: Node, runtime: str, option: str | None, attributes: str, header: str | None
) -> None:
    env = os.environ | {
        "URL": f"{node.url}/app",
        "OPTION": json.dumps(option),
        "OTEL_RESOURCE_ATTRIBUTES": attributes,
    }
    command = [sys.executable, "-c"] if runtime == "python" else ["node", "-e"]
    run(*command, VERSION_PROGRAMS[runtime], env=env, cwd=WORK)
    assert node.reports["app"][-1]["headers"]["Pennon-Service-Version"] == header


def test_a_forked_child_reports_only_for_itself(node: Node) -> None:
    body = """
for _ in range(5):
    client.is_enabled("switch", "ada")
for reads in (0, 2):
    if os.fork() == 0:
        for _ in range(reads):
            client.is_enabled("switch", "ada")
        raise SystemExit
    os.wait()
"""
    run_python(node, body)
    assert by_instance(node) == [(2, 1), (5, 1)]


def test_node_js_becomes_a_new_instance_if_it_goes_on_after_its_goodbye(
    node: Node,
) -> None:
    body = """
        const read = () => client.isEnabled('switch', 'ada');
        read();
        process.once('beforeExit', () => setTimeout(() => { read(); read(); setTimeout(() => {}, 3000); }, 3000));"""
    run_javascript(node, body)
    assert by_instance(node) == [(1, 1), (2, 1)]
