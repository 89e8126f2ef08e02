"""Query guards against a real Prometheus, behind TLS and a password."""

import contextlib
import http.server
import json
import threading

import pytest
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put
from rig.processes import PENNON, prometheus, run, until
from sdks.canary_hosts import Rollout, running_hosts

# The bcrypt hash of "secret".
HASH = "$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW"


class Exporter(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.server.is_dead.is_set():
            return
        samples = dict(self.server.samples).items()
        self.send_response_only(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(
            "".join(f"{name} {value}\n" for name, value in samples).encode()
        )

    def do_POST(self):
        """A remote store that is down, which makes Prometheus answer with warnings."""
        self.send_response_only(503)
        self.end_headers()


class World:
    def __init__(self, cluster, exporter):
        self.cluster, self.samples = cluster, exporter.samples
        self.is_dead = exporter.is_dead

    @contextlib.contextmanager
    def exporter_killed(self):
        """It closes every connection without an answer."""
        self.is_dead.set()
        try:
            yield
        finally:
            self.is_dead.clear()

    def start(self, flag, options, **more):
        self.cluster.write(put("flag", flag, BOOLEAN))
        return self.cluster.run(f"rollout start {flag} -e production {options}", **more)

    def status(self, flag):
        return self.cluster.json(f"rollout get {flag} -e production")["value"]

    def reaches(self, flag, holds):
        return until(lambda: holds(change := self.status(flag)) and change)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("guards")
    with contextlib.ExitStack() as stack:
        exporter = stack.enter_context(
            http.server.ThreadingHTTPServer(("127.0.0.1", 0), Exporter)
        )
        exporter.samples = {}
        exporter.is_dead = threading.Event()
        threading.Thread(target=exporter.serve_forever, daemon=True).start()
        stack.callback(exporter.shutdown)
        address = f"127.0.0.1:{exporter.server_port}"
        run(PENNON, "tls", "create", "--dir", ".", "127.0.0.1", cwd=folder)
        tls = {"cert_file": "node.pem", "key_file": "node.key"}
        web = {"tls_server_config": tls, "basic_auth_users": {"pennon": HASH}}
        (folder / "web.yml").write_text(json.dumps(web))
        job = {
            "job_name": "s",
            "scrape_interval": "1s",
            "static_configs": [{"targets": [address]}],
        }
        remote = {
            "url": f"http://{address}/read",
            "read_recent": True,
            "required_matchers": {"source": "remote"},
        }
        config = {"scrape_configs": [job], "remote_read": [remote]}
        url = stack.enter_context(
            prometheus(folder, config, "--web.config.file=web.yml")
        )
        (folder / "password").write_text("secret\n")
        (folder / "guards.toml").write_text(
            f'url = "{url.replace("http:", "https:")}"\n'
            'user = "pennon"\npassword-file = "password"\nca-file = "ca.pem"\n'
        )
        cluster = stack.enter_context(
            Cluster(folder, 1, "--prometheus-file guards.toml")
        )
        yield World(cluster, exporter)


def guard(query, more=""):
    return f"--steps 10,100 --every 2s --guard-query {query} --guard-max 0.5 {more}"


def is_rolled_back(change):
    return change["state"] == "rolled_back"


@pytest.mark.parametrize(
    ("query", "said"),
    [("sum(rate(errors[5m])", "parse error"), ("errors[5m]", "instant vector")],
)
def test_a_rejected_query_refuses_the_start(world, query, said):
    until(lambda: "400" in world.start("rejected", guard("("), codes=range(9)).stderr)
    refused = world.start("rejected", guard(query), codes=range(9))
    assert refused.returncode == 1 and said in refused.stderr
    assert (
        world.cluster.request("GET", "/v1/environments/production/policies/rejected")[0]
        == 404
    )


def test_a_dead_service_does_not_advance_on_its_old_samples(world):
    world.samples["job_errors"] = 0
    world.start(
        "probe", "--steps 100 --every 1s --guard-query job_errors --guard-max 1"
    )
    world.reaches("probe", lambda change: change["state"] == "applied")
    # The exporter stands for the service. The range has its samples for ten more seconds.
    with world.exporter_killed():
        started = world.start("dies", guard("max_over_time(job_errors[10s])"))
        change = world.reaches("dies", lambda change: change.get("blind"))
    assert "one step every 10s" in started.stdout
    assert change["step"] == 1 and "returned no data" in change["blind"]
    world.cluster.cli("rollout cancel dies -e production")


def test_5000_failing_series_roll_back(world):
    world.start("many", guard("many"))
    world.reaches("many", lambda change: change["step"] == 1)
    world.samples.update({f'many{{pod="{n}-{"x" * 200}"}}': 0.9 for n in range(5_000)})
    change = world.reaches("many", is_rolled_back)
    world.samples.clear()
    assert "5000 series fail" in change["evidence"]["summary"]


def test_nan_beside_a_healthy_series_is_blind_until_the_hold_rolls_back(world):
    world.samples.update({'mixed{new="no"}': 0.1, 'mixed{new="yes"}': "NaN"})
    world.start("nan", guard("mixed", "--hold-max 5s"))
    change = world.reaches("nan", is_rolled_back)
    assert change["step"] == 1 and "waited for 5s" in change["evidence"]["summary"]
    assert {"blind", "held"} <= {event["event"] for event in change["timeline"]}


def test_a_partial_answer_holds(world):
    world.start("partial", guard("vector(0)or{__name__='errors',source='remote'}"))
    change = world.reaches("partial", lambda change: change.get("held"))
    assert change["step"] == 0 and "partial" in change["held"]
    world.cluster.cli("rollout cancel partial -e production")


def test_a_lost_password_is_loud_between_steps_and_recovers(world):
    cluster = world.cluster
    world.start(
        "locked", "--steps 10,100 --every 20s --guard-query vector(1) --guard-min 1"
    )
    world.reaches("locked", lambda change: change["step"] == 1)
    cluster.cli("rollout pause locked -e production")
    (cluster.folder / "password").write_text("wrong")
    try:
        assert (
            "401"
            in world.reaches("locked", lambda change: change.get("blind"))["blind"]
        )
        doctor = cluster.run("doctor", codes=range(9))
        assert doctor.returncode == 7 and "is blind" in doctor.stdout
        assert 'stuck{state="blind"} 1' in cluster.request("GET", "/metrics")[1]
        until(lambda: "401" in (cluster.folder / "n1.log").read_text())
    finally:
        (cluster.folder / "password").write_text("secret")
    world.reaches("locked", lambda change: "blind" not in change)


def test_the_last_step_is_watched_and_needs_consecutive_failures(world):
    world.samples["load"] = 0.1
    world.start(
        "last",
        "--steps 100 --every 20s --guard-query load --guard-max 0.5 --failures 2",
    )
    world.reaches("last", lambda change: change["step"] == 1)
    world.samples["load"] = 99
    assert (
        "failure 2 of 2" in world.reaches("last", is_rolled_back)["evidence"]["summary"]
    )
    assert not world.cluster.call("environments/production/policies/last")["value"][
        "enabled"
    ]


@pytest.mark.chaos
def test_canaries_in_a_query_stands_for_exactly_the_canary_hosts(world, client_types):
    def set_errors(pods, value):
        world.samples.update({f'pod_errors{{pod="{pod}"}}': value for pod in pods})

    with running_hosts(world.cluster, client_types["golang"], "pods") as hosts:
        set_errors(hosts.names, 0)
        # These would match if the dot in a host name were not escaped.
        set_errors([name.replace(".", "-") for name in hosts.names], 1000)
        query = 'sum(pod_errors{pod=~"$canaries"})'
        options = f"--every 15s --guard-query {query} --guard-max 100"
        rollout = Rollout(world.cluster, "pods", options)
        canaries = rollout.wait_for(lambda: hosts.hit)["canary"]["hosts"]
        set_errors(set(hosts.names) - set(canaries), 1000)
        # Only both together pass the bound, and any other host would show in the sum.
        set_errors(canaries, 77)
        change = rollout.wait_for()
    assert change["state"] == "rolled_back"
    assert " 154" in change["evidence"]["summary"]
    assert rollout.steps() == ["canary"]
    assert hosts.hit == set(canaries)
