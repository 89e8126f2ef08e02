"""Canaries among services under gunicorn. The variant harms only the workers of `shop`."""

import contextlib
import threading
import time
import urllib.request

import pytest
from rig.processes import NETWORK_ERRORS, Server, free_addresses, until
from sdks.test_proxies import proxy

pytestmark = pytest.mark.chaos

RECYCLES = ("--max-requests", "100")
APP = """
import os, time, uuid, pennon
master = os.getppid()
flags = pennon.Client.from_env(connect_timeout=90)
def app(environ, respond):
    if flags.is_enabled("risky", uuid.uuid4().hex) and os.environ["OTEL_SERVICE_NAME"] == "shop":
        with open("harmed", "a") as file:
            print(os.environ["PENNON_HOST"], file=file)
        while os.path.exists("hangs") and os.getppid() == master:
            time.sleep(1)
        os._exit(1)
    respond("200 OK", [])
    return []
"""


class Company(contextlib.ExitStack):
    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster
        self.environ = cluster.client_environ()
        (cluster.folder / "app.py").write_text(APP)
        cluster.cli("flag create risky --ack applied")

    def deploy(self, service, hosts, *options):
        for number, address in enumerate(free_addresses(hosts)):
            names = {"OTEL_SERVICE_NAME": service, "PENNON_HOST": f"{service}-{number}"}
            variables = [
                f"{name}={value}" for name, value in (self.environ | names).items()
            ]
            folder = self.cluster.folder
            command = [
                "gunicorn",
                "--no-control-socket",
                "--timeout=0",
                "--graceful-timeout=1",
                "--chdir",
                folder,
            ]
            server = Server(
                folder / f"{service}-{number}.log",
                "env",
                *variables,
                *command,
                "-b",
                address,
                *options,
                "app:app",
            )
            self.enter_context(server).wait_for(address)
            stopped = threading.Event()
            threading.Thread(target=self.visit, args=(address, stopped)).start()
            self.callback(stopped.set)
        usage = "environments/production/usage"
        until(
            lambda: service in self.cluster.call(usage)["items"][0].get("services", [])
        )

    def visit(self, address, stopped):
        while not stopped.wait(0.1):
            with contextlib.suppress(*NETWORK_ERRORS):
                urllib.request.urlopen(f"http://{address}", timeout=2).close()

    def roll_back(self, canary):
        """Returns all that the CLI said, the steps that began, and the hosts that were harmed."""
        start = f"rollout start risky -e production --canary {canary} --steps 5,25,100 --every 1m"
        said = [self.cluster.run(start).stderr]

        def ended():
            time.sleep(3)
            [change] = self.cluster.call("pending-changes")["items"]
            said.append(self.cluster.cli(f"pending get {change['key']}"))
            return change["value"]["state"] != "active" and change["value"]

        try:
            change = until(ended, minutes=12)
        finally:
            print(said[0], said[-1])
        assert change["state"] == "rolled_back"
        steps = [one["detail"] for one in change["timeline"] if one["event"] == "step"]
        return said, steps, set((self.cluster.folder / "harmed").read_text().split())


@pytest.fixture
def company(cluster):
    with Company(cluster) as company:
        yield company


@pytest.mark.parametrize(("canary", "has_admin"), [(2, True), ("each", False)])
def test_recycled_workers_get_a_canary(company, canary, has_admin):
    company.deploy("shop", 3, *RECYCLES)
    if has_admin:
        company.deploy("admin", 1)
    _, steps, harmed = company.roll_back(canary)
    assert (steps, len(harmed)) == (["canary"], 1)


def test_a_service_that_was_just_deployed_is_awaited(company):
    company.deploy("admin", 1)
    time.sleep(60)
    threading.Timer(30, company.deploy, ["shop", 3]).start()
    said, steps, harmed = company.roll_back("each")
    assert (steps, len(harmed)) == (["canary"], 1)
    assert "waiting for shop" in said[-1]


def test_a_service_without_a_canary_is_named_and_still_stops_the_rollout(company):
    company.deploy("admin", 3)
    company.deploy("shop", 2, *RECYCLES)
    said, steps, _ = company.roll_back(1)
    assert "not tested: shop" in said[0]
    assert any("not tested: shop" in text for text in said[1:])
    assert not any("safe" in text for text in said)
    assert "100%" not in steps


def test_a_hang_is_found_behind_a_proxy_that_ends_streams(company, cluster):
    (cluster.folder / "hangs").touch()
    address = company.enter_context(proxy(cluster, "envoy"))
    company.environ["PENNON_URL"] = f"http://{address}"
    company.deploy("shop", 3)
    said, steps, harmed = company.roll_back("each")
    assert (steps, len(harmed)) == (["canary"], 1)
    assert "reads of the flag stopped" in said[-1]


def test_doctor_reports_a_crash_loop_until_its_change_is_undone(company, cluster):
    company.deploy("shop", 2, *RECYCLES)
    time.sleep(60)
    cluster.cli("flag enable risky -e production")

    def restarts():
        time.sleep(2)
        items = cluster.call("findings")["items"]
        return [one for one in items if one["check"] == "restarts"]

    [finding] = until(restarts)
    undo = finding["changes"][0]["undo"]
    assert undo in cluster.run("doctor", codes=(0, 7)).stdout
    with urllib.request.urlopen(f"{cluster.urls[0]}/metrics") as page:
        assert b'pennon_services_restarting{environment="production"} 1' in page.read()
    cluster.cli(undo.removeprefix("pennon "))
    until(restarts, [], minutes=5)
