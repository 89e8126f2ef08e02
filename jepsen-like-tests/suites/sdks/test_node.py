"""Runs the tests that are particular to the JavaScript client."""

import json
import os
from pathlib import Path

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, ON, put, when
from rig.processes import ROOT, WORK, Server, run, until


def test_node(cluster):
    cluster.flag("has", when("x", "exists"))
    cluster.flag("is", when("x", "in", "a\ufffd", 1e30, 0, "é" * 3000))
    cluster.flag("nested", when("org.plan", "in", "pro"))
    cluster.flag("killed", OFF)
    cluster.flag("tracked", track=True)
    big = 1234567890123456789
    cluster.flag("id", type="number", variants={"on": big, "off": 0})
    cluster.flag("nested64", type="object", variants={"on": {"ids": [big]}, "off": {}})
    command = ["node", "--expose-gc", WORK / "sdks/client.test.mjs"]
    run(*command, env=cluster.client_environ(), timeout=120)


def test_host_values(cluster: Cluster) -> None:
    weights = [{"variant": variant, "weight": 50} for variant in ("on", "off")]
    cluster.flag("half", ON | {"default": {"rollout": {"weights": weights}}})
    cluster.flag("nested", when("org.plan", "in", "pro"))
    values = ["507f1f77bcf86cd799439011", 19.99, 1893456000000]
    cluster.flag("library", when("x", "in", *values))
    vectors = {"HOST_VALUES": str(ROOT / "client/conformance/host-values.json")}
    environ = cluster.client_environ() | vectors
    run("node", WORK / "sdks/values.test.mjs", env=environ, timeout=120)


def test_text_files(tmp_path: Path) -> None:
    cases = ROOT / "client/conformance/text-files.json"
    environ = os.environ | {"TEXT_FILES": str(cases)}
    run("node", WORK / "sdks/text-files.test.mjs", env=environ, cwd=tmp_path)


def run_script(cluster: Cluster, body: str, code: int = 0) -> str:
    """Runs `body` with a connected `client`, and returns its warnings."""
    script = f"require('pennon').Client.fromEnv().then((client) => {{ {body} }})"
    environ = cluster.client_environ()
    command = ["node", "-e", script]
    return run(*command, codes=[code], env=environ, cwd=WORK, timeout=120).stderr


def test_a_script_ends_by_itself_and_sends_its_events(cluster):
    cluster.metric("purchase")
    body = "for (let n = 0; n < 10000; n++) client.track('purchase', `u${n}`)"
    # On a busy machine the loop outlasts the staleness bound.
    warnings = run_script(cluster, body).splitlines()
    assert [text for text in warnings if not text.startswith("pennon: flags are")] == []
    assert len(cluster.cli("events export -e production").splitlines()) == 10_000


@pytest.mark.parametrize("end", ["process.exit(1)", "throw new Error('crash')"])
def test_an_abrupt_end_logs_the_unsent_events(cluster: Cluster, end: str) -> None:
    warnings = run_script(cluster, f"client.track('purchase', 'u'); {end}", code=1)
    assert "1 events were not sent before the process ended" in warnings


def provider(cluster: Cluster, **options: str) -> Server:
    command = ["node", str(WORK / "sdks/status.mjs"), json.dumps(options)]
    return Server(cluster.folder / "status.log", *command, env=cluster.client_environ())


def statuses(program: Server) -> list[str]:
    return program.log.read_text().split()


def test_a_provider_that_starts_from_a_cache_is_stale(cluster: Cluster) -> None:
    bootstrap = json.dumps(cluster.call("environments/production/snapshot"))
    cluster.kill("n1")
    with provider(cluster, bootstrap=bootstrap) as program:
        assert until(lambda: statuses(program)) == ["STALE"]
        cluster.start("n1")
        until(lambda: statuses(program)[:2], ["STALE", "READY"])


def server_token_id(cluster: Cluster) -> str:
    tokens = cluster.json("token list")["items"]
    [key] = [one["key"] for one in tokens if one["value"]["kind"] == "server"]
    return key


def test_a_rejected_token_is_an_error_until_its_file_changes(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.write(put("environment", "production", {"staleness_bound_ms": 300_000}))
    file = tmp_path / "client-token"
    file.write_text("wrong")
    token = cluster.token("server")
    first = server_token_id(cluster)
    with provider(cluster, tokenFile=str(file)) as program:
        until(lambda: statuses(program), ["ERROR"])
        file.write_text(f"\ufeff{token}\r\n", encoding="utf-16-le")
        until(lambda: statuses(program), ["ERROR", "READY"])
        file.unlink()
        cluster.cli("token revoke --ack applied", first)
        until(lambda: statuses(program), ["ERROR", "READY", "ERROR"])


def test_from_env_reads_a_rotated_token(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "client-token"
    file.write_text(cluster.token("server"))
    old = server_token_id(cluster)
    environ = cluster.client_environ()
    environ |= {"PENNON_TOKEN": "", "PENNON_TOKEN_FILE": str(file)}
    script = """require('pennon').Client.fromEnv({ logger: { warn() {} } }).then((client) => {
        client.onChange(({ flags }) => console.log(...flags));
        console.log('connected');
        setInterval(() => {}, 60000);
    })"""
    log = tmp_path / "app.log"
    with Server(log, "node", "-e", script, env=environ, cwd=WORK):
        until(log.read_text, "connected\n")
        file.write_text(cluster.token("server"))
        cluster.cli("token revoke --ack applied", old)
        cluster.flag("later")
        until(log.read_text, "connected\nlater\n")
