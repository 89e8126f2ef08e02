"""`$host` in every client, and canaries among processes that crash, hang or fail their requests."""

import contextlib
import subprocess
import sys
import threading
import time
from collections import Counter

import pytest
from rig.cluster import Cluster
from rig.documents import when
from rig.processes import free_addresses, rust_example, until
from sdks.canary_hosts import Fault, Rollout, running_hosts


def test_a_client_supplies_its_host_unless_the_caller_does(cluster, connect):
    cluster.flag("a", when("$host", "in", "web-1"))
    client = connect(cluster.urls, host="web-1")
    assert client.is_enabled("a", "ada")
    assert client.all_flags("ada")["a"]["value"]
    assert not client.is_enabled("a", "ada", {"$host": "web-2"})
    assert not connect(cluster.urls, host="web-2").is_enabled("a", "ada")


def test_a_cached_canary_rule_applies_only_once_a_node_confirms_it(
    cluster, connect, tmp_path
):
    cluster.flag("a", when("$host", "in", "web-1"))
    options = {"host": "web-1", "cache_file": str(tmp_path / "cache")}
    connect(cluster.urls, **options).close()
    alone = connect([f"http://{free_addresses(1)[0]}"], **options)
    assert alone.details("a", "ada")["variant"] == "off"
    alone.close()
    cluster.stop("n1")
    client = connect(cluster.urls, **options)
    cluster.start("n1")
    until(lambda: client.is_enabled("a", "ada"))
    # A slow callback thread also reports the load of the cache.
    until(lambda: set(client.changed()), {"a"})


PYTHON_PROGRAM = """
import os, time, pennon
client = pennon.Client.from_env(cache_file=os.environ["TMPDIR"] + "/cache")
while True:
    print("risky:", client.details("risky", "ada").variant, "(", flush=True)
    time.sleep(0.2)
"""


class Supervised(threading.Thread):
    """Kills a process some time after it got the variant, as a crash would, and starts another."""

    def __init__(self, cluster, client_types, language, host, survival):
        super().__init__()
        self.cluster, self.host, self.survival = cluster, host, survival
        self.language, self.client_type = language, client_types.get(language)
        self.folder = cluster.folder / host
        self.folder.mkdir()
        self.crashes, self.is_up, self.stops = [], False, False

    def launch(self):
        """Returns the process, and a function that says whether it has the variant."""
        if self.language not in ("rust", "python"):
            client = self.client_type(
                self.cluster.urls,
                environment="production",
                service=self.language,
                host=self.host,
                cache_file=str(self.folder / "cache"),
                connect_timeout=90,
            )
            return client.process, lambda: client.is_enabled("risky", "ada")
        command = [sys.executable, "-c", PYTHON_PROGRAM]
        if self.language == "rust":
            command = [rust_example("minimal"), "risky"]
        environ = self.cluster.client_environ() | {
            "OTEL_SERVICE_NAME": self.language,
            "PENNON_HOST": self.host,
            "TMPDIR": str(self.folder),
        }
        process = subprocess.Popen(command, stdout=subprocess.PIPE, env=environ)
        lines = [process.stdout.readline()]
        threading.Thread(target=lines.extend, args=[process.stdout]).start()
        return process, lambda: b": on (" in lines[-1]

    def run(self):
        while not self.stops:
            process, has_variant = self.launch()
            self.is_up, crash_at = True, float("inf")
            while not self.stops and time.time() < crash_at:
                if has_variant():
                    crash_at = min(crash_at, time.time() + self.survival)
                time.sleep(0.2)
            self.is_up = False
            process.kill()
            process.wait()
            if not self.stops:
                self.crashes.append(time.time())
                time.sleep(1)

    def stop(self):
        self.stops = True
        self.join()


@pytest.mark.chaos
@pytest.mark.parametrize(("survival", "order"), [(0, 1), (10, -1)])
def test_a_crashing_variant_hits_two_of_twenty_hosts(
    tmp_path, client_types, survival, order
):
    rust_example("minimal")
    with Cluster(tmp_path, size=3) as cluster, contextlib.ExitStack() as stack:
        cluster.cli("flag create risky")
        start = "rollout start risky -e production --canary 2 --steps 1,100 --every 15s"
        key = cluster.json(start)["pending"]
        cluster.cli("rollout pause risky -e production")
        fleet = [
            Supervised(cluster, client_types, language, f"{n}-{index}", survival)
            for index, language in enumerate(["rust", *client_types][::order])
            for n in range(4)
        ]
        for one in fleet:
            one.start()
            stack.callback(one.stop)
            until(lambda one=one: one.is_up)

        def change():
            return cluster.call(f"pending-changes/{key}")["value"]

        def times(event):
            events = change()["timeline"]
            return [one["at_ms"] / 1000 for one in events if one["event"] == event]

        until(lambda: len(change()["canary"]["services"]), 5)
        cluster.cli("rollout resume risky -e production")
        until(lambda: len(times("withdrawn")), 2, minutes=5)
        until(lambda: change()["state"], "rolled_back")
        until(lambda: Counter(one.is_up for one in fleet), {True: 20})

        assert len([one for one in fleet if one.crashes]) == 2
        crashes = [crash for one in fleet for crash in one.crashes]
        for served, withdrawn in zip(times("served"), times("withdrawn"), strict=True):
            first = min(crash for crash in crashes if crash > served)
            print(f"withdrawn {withdrawn - first:.1f} s after a crash")
            assert first < withdrawn


@pytest.mark.chaos
def test_a_hanging_variant_hits_at_most_twice_the_canaries(cluster, client_types):
    with running_hosts(cluster, client_types["golang"], "risky", Fault.HANG) as hosts:
        rollout = Rollout(cluster, "risky", "--every 15s")
        change = rollout.wait_for()
    assert change["state"] == "rolled_back"
    assert "reads of the flag stopped" in change["evidence"]["summary"]
    assert rollout.steps() == ["canary"]
    assert hosts.hit == set(change["canary"]["exposed"])
    assert 2 <= len(hosts.hit) <= 4


@pytest.mark.chaos
def test_a_variant_that_fails_every_request_hits_only_the_canaries(
    cluster, client_types
):
    cluster.cli("metric create errors --kind conversion --direction decrease")
    with running_hosts(cluster, client_types["golang"], "risky", Fault.ERROR) as hosts:
        rollout = Rollout(cluster, "risky", "--every 15s --guard errors")
        change = rollout.wait_for()
    assert change["state"] == "rolled_back"
    assert "errors" in change["evidence"]["summary"]
    assert rollout.steps() == ["canary"]
    assert hosts.hit == set(change["canary"]["exposed"])
    assert len(hosts.hit) == 2


@pytest.mark.chaos
def test_a_later_crash_loop_under_new_host_names_rolls_back(cluster, client_types):
    with running_hosts(cluster, client_types["golang"], "risky") as hosts:
        rollout = Rollout(cluster, "risky", "--every 30s")
        rollout.wait_for(lambda: "10%" in rollout.steps())
        hosts.fault = Fault.CRASH
        change = rollout.wait_for()
    print(f"{len(hosts.crashed)} crashes")
    assert change["state"] == "rolled_back"
    assert "shop keep restarting" in change["evidence"]["summary"]
    assert rollout.steps() == ["canary", "10%"]
