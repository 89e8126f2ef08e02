"""A rolling deploy of three services in three languages, with flags that wait for it."""

import time

import pytest
from rig.cluster import Cluster
from rig.documents import OFF
from rig.processes import until
from rig.relay import relay

LANGUAGES = {"shop": "node", "billing": "golang", "search": "java"}
# Longer than the minute for which a deployment must be complete.
STEADY_SECONDS = 75


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, size=3) as nodes:
        yield nodes


@pytest.mark.chaos
def test_a_flag_turns_on_only_after_the_last_old_process(
    cluster, client_types, monkeypatch, request
):
    token = cluster.token("server")
    server, address = relay(cluster, "eu", cluster.token("relay"))
    request.addfinalizer(server.kill)

    def start(service, version, urls=cluster.urls):
        attributes = f"deployment.environment=production,service.version={version}"
        monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", attributes)
        client = client_types[LANGUAGES[service]](
            urls,
            environment="production",
            token=token,
            service=service,
            client_id=f"{service}-{time.monotonic_ns()}",
            connect_timeout=60,
        )
        request.addfinalizer(client.process.kill)
        return client

    def enabled():
        return {name for name, client in new.items() if client.is_enabled(name, "ada")}

    def status(service):
        return cluster.cli(f"pending get {pending[service]}")

    old = {service: start(service, "2.3.9") for service in LANGUAGES}
    straggler = start("shop", "2.3.9", [f"http://{address}"])
    pending = {}
    for service in LANGUAGES:
        cluster.flag(service, OFF | {"default": {"variant": "on"}})
        line = f"flag enable {service} -e production --once {service}>=2.4"
        pending[service] = cluster.json(line)["pending"]
    new = {service: start(service, "2.4.0") for service in LANGUAGES}
    for client in old.values():
        client.close()

    # Within the minute, search is rolled back on one host. An old process of billing keeps crashing.
    rolled_back = start("search", "2.3.9")
    deadline = time.monotonic() + STEADY_SECONDS
    while time.monotonic() < deadline:
        crashing = start("billing", "2.3.9").process
        crashing.kill()
        crashing.wait()
        time.sleep(10)
        assert enabled() == set()
    assert "1 on 2.3.9, 1 on 2.4.0; still older: shop-" in status("shop")
    assert "gone without a goodbye" in status("billing")
    assert "shop 2.3.9" in cluster.cli("clients -e production")
    assert "1 on 2.3.9" in cluster.cli("flag get search -e production")

    # The leader fails just after the last old processes of two services have ended.
    straggler.close()
    cluster.cli("clients forget --service billing -e production")
    time.sleep(5)
    leader = cluster.leader()
    cluster.kill(leader)
    time.sleep(STEADY_SECONDS)
    assert enabled() == set()
    assert f"no list of clients from node {leader}" in status("shop")

    cluster.start(leader)
    until(enabled, {"shop", "billing"}, minutes=3)
    assert not rolled_back.is_enabled("search", "ada")
    rolled_back.close()
    until(enabled, set(LANGUAGES), minutes=3)

    start("search", "2.3.9")
    doctor = cluster.run("doctor", codes=(0, 7)).stdout
    assert "search was enabled for search >= 2.4, but is now served to" in doctor
