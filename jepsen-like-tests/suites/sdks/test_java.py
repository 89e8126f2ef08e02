"""What is specific to the Java client: JVM exit, file locks, the provider and the manual."""

import http.client
import json
import re
import socket
import subprocess
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from rig.cluster import Cluster
from rig.documents import when
from rig.processes import ROOT, WORK, until

Connect = Callable[..., Any]
JARS = WORK / "sdks/java/target/dependency"
pytestmark = pytest.mark.parametrize("connect", ["java"], indirect=True)


@pytest.mark.parametrize("how", ["main returns", "SIGTERM"])
def test_events_and_usage_are_sent_at_exit(
    cluster: Cluster, connect: Connect, how: str
) -> None:
    cluster.flag("a", track=True)
    client = connect(cluster.urls)
    client.evaluate_many("a", 1500)
    if how == "SIGTERM":
        client.process.terminate()
        assert client.process.wait(120) == 143
        client.process.returncode = 0  # For the fixture, which expects a clean exit.
    client.process.communicate(timeout=120)
    assert len(cluster.cli("events export -e production").splitlines()) == 1500
    [usage] = cluster.call("environments/production/usage")["items"]
    assert usage["status"] == "used"


def test_flush_counts_what_was_lost(cluster: Cluster, connect: Connect) -> None:
    cluster.flag("a", track=True)
    client = connect(cluster.urls, exposure_capacity=10)
    client.evaluate_many("a", 20_000)
    client.track("no-such-metric", "ada")
    lost = client.flush(60)
    stored = len(cluster.cli("events export -e production").splitlines())
    assert lost > 0 and stored + lost == 20_001
    assert client.flush(60) == 0


def test_a_process_takes_over_the_cache_of_one_that_was_killed(
    cluster: Cluster, connect: Connect, tmp_path: Path
) -> None:
    cache = tmp_path / "flags.cache"
    first = connect(cluster.urls, cache_file=str(cache))
    second = connect(cluster.urls, cache_file=str(cache))
    assert second.status()["cache_warning"].startswith("in-use")
    first.process.kill()
    first.process.communicate(timeout=60)
    first.process.returncode = 0
    second.wait_for(cluster.flag("later"))
    second.close()
    cluster.kill("n1")
    assert connect(cluster.urls, cache_file=str(cache)).is_enabled("later", "u")


def test_the_provider_follows_the_cache_the_node_and_the_token(
    cluster: Cluster, connect: Connect, tmp_path: Path
) -> None:
    cluster.flag("a")
    file = tmp_path / "client-token"
    token = cluster.token("server")
    file.write_text(token)
    options = {"token_file": str(file), "cache_file": str(tmp_path / "flags.cache")}
    connect(cluster.urls, **options).close()
    cluster.kill("n1")

    client = connect(cluster.urls, **options)
    client.set_provider()
    until(client.provider_state, "STALE")
    cluster.start("n1")
    until(client.provider_state, "READY")
    cluster.cli("token revoke --ack applied", token)
    until(client.provider_state, "ERROR")
    file.write_text(cluster.token("server"))
    until(client.provider_state, "READY")
    client.shut_down_provider()


def test_a_node_replaces_a_bootstrap_without_pattern_tables(
    cluster: Cluster, connect: Connect
) -> None:
    cluster.flag("a", when("subject_key", "matches", "^u"))
    _, body = cluster.request("GET", "/v1/environments/production/snapshot")
    cluster.kill("n1")
    client = connect(cluster.urls, bootstrap=json.dumps(body).encode())
    assert client.details("a", "u")["detail"] == "NEEDS_UPGRADE"
    assert client.status()["needs_upgrade"] == ["a"]
    cluster.start("n1")
    until(lambda: client.is_enabled("a", "u"))
    assert client.status()["needs_upgrade"] == []


def test_an_outcome_with_an_id_counts_once(cluster: Cluster, connect: Connect) -> None:
    cluster.metric("purchase")
    cluster.metric("revenue")
    for _ in range(2):
        client = connect(cluster.urls)
        for _ in range(2):
            for metric in ["purchase", "revenue", "purchase"]:
                client.track(metric, "ada", 49.9, None, "INV/2026.1")
            client.track("purchase", "bob", None, None, 1042)
            assert client.flush(60) == 0
        status = client.status()
        assert (status["events_recorded"], status["events_sent"]) == (8, 8)
    # A page makes the same hash of this id, as provider.test.mjs shows.
    assert sorted((one["metric"], one["id"]) for one in cluster.events()) == [
        ("purchase", "1042"),
        ("purchase", "1303279942-2363963904"),
        ("revenue", "1303279942-2363963904"),
    ]


def test_a_rejected_outcome_spares_another_with_its_id(
    cluster: Cluster, connect: Connect
) -> None:
    cluster.metric("purchase")
    client = connect(cluster.urls)
    client.track("no-such-metric", "ada", None, None, "order-1")
    client.track("purchase", "ada", None, None, "order-1")
    assert client.flush(60) == 1
    assert [one["metric"] for one in cluster.events()] == ["purchase"]


@pytest.mark.parametrize(
    ("attributes", "header"), [("a=b, service.version=2.4+7", "2.4%2B7"), ("a=b", None)]
)
def test_the_service_version_comes_from_opentelemetry(
    connect: Connect,
    monkeypatch: pytest.MonkeyPatch,
    attributes: str,
    header: str | None,
) -> None:
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", attributes)
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(60)
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        connect([url], service="shop", connect_timeout=None)
        connection, _ = server.accept()
        with connection, connection.makefile("rb") as request:
            request.readline()
            headers = http.client.parse_headers(request)
    assert headers["Pennon-Service"] == "shop"
    assert headers["Pennon-Service-Version"] == header


@pytest.mark.parametrize("artifact", ["pennon-client", "pennon-openfeature"])
def test_a_jar_loads_no_resource(connect: Connect, artifact: str) -> None:
    """A native image omits resources."""
    [path] = JARS.glob(f"{artifact}-*.jar")
    with zipfile.ZipFile(path) as jar:
        classes = [name for name in jar.namelist() if name.endswith(".class")]
        loader = re.compile(rb"get(System)?Resource|ResourceBundle|ServiceLoader")
        assert classes
        assert [name for name in classes if loader.search(jar.read(name))] == []


def test_the_examples_of_the_manual_run(
    cluster: Cluster, connect: Connect, tmp_path: Path
) -> None:
    page = (ROOT / "docs/clients/java.md").read_text()
    code = "".join(re.findall(r"```java\n(.*?)```", page, re.DOTALL))
    imports = "".join(re.findall(r"^import .*\n", code, re.MULTILINE))
    body = re.sub(r"^import .*\n", "", code, flags=re.MULTILINE)
    # The later examples use the client that the first one closes.
    first, close, later = body.partition("flags.close();")
    body = first + later + close
    (tmp_path / "Manual.java").write_text(f"""{imports}
        class Manual {{
          public static void main(String[] arguments) throws Exception {{
            {body.replace("http://127.0.0.1:7400", cluster.urls[0])}
            System.exit(0);
          }}
        }}""")
    cluster.flag("checkout.new-ui", when("country", "in", "DE"))
    cluster.metric("purchase")
    limits = {"on": {"rows": 50, "seconds": 2}, "off": {}}
    cluster.flag("search.limits", type="json", variants=limits)
    _, snapshot = cluster.request("GET", "/v1/environments/production/snapshot")
    (tmp_path / "flags.json").write_text(json.dumps(snapshot))
    jars = f"{JARS}/*"
    command = ["java", "-ea", "-XX:TieredStopAtLevel=1", "-cp", jars, "Manual.java"]
    printed = subprocess.check_output(command, cwd=tmp_path, text=True)
    *lines, details = printed.splitlines()
    assert lines == ["new checkout", "RULE_MATCH true", "Limits[rows=50, seconds=2]"]
    assert json.loads(details)["reason"] == "RULE_MATCH"
    assert [one["id"] for one in cluster.events()] == ["order-1001"]
