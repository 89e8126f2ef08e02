"""`pennon init` and the unit, under systemd. The tests share a cluster, and each leaves three healthy voters."""

import contextlib
import re
import shlex

import pytest
from deploy.clients import (
    connect_an_application,
    deployment,
    kill_switch,
    load,
    pay_is_turned_off,
    wait_for_members,
)
from deploy.lab import commands, manual, start

NODES = ["n1", "n2", "n3"]


def on(n, script):
    return f"on 10.0.0.{n} {shlex.quote(script)}"


def show(n, name):
    return on(n, f"systemctl show -P {name} pennon")


def install(lab, n):
    lab.sh(f"tar -cC pennon-cluster 10.0.0.{n} | {on(n, 'tar -x')}")
    lab.sh(on(n, deployment("sudo sh").replace("10.0.0.1", f"10.0.0.{n}")))
    lab.sh(on(n, f"rm -r 10.0.0.{n}"))


@pytest.fixture(scope="module")
def cluster():
    with start("systemd") as lab:
        try:
            init = deployment("pennon init 10")
            connect = deployment("pennon-cluster/env")
            assert len(commands(init + deployment("sudo sh") + connect)) <= 3
            lab.sh(init)
            for n in [1, 2, 3]:
                install(lab, n)
            lab.source(connect)
            connect_an_application(lab)
            wait_for_members(lab, NODES)
            yield lab
        finally:
            for n in [1, 2, 3, 4]:
                lab.sh(f"{on(n, 'journalctl -u pennon')} >/lab/logs/journal-{n}.log")


@pytest.fixture
def lab(cluster):
    wait_for_members(cluster, NODES)
    yield cluster
    wait_for_members(cluster, NODES)


@contextlib.contextmanager
def broken(lab, damage, repair):
    lab.sh(on(1, f"systemctl stop pennon; {damage}"))
    try:
        yield
    finally:
        lab.sh(on(1, repair))


def assert_failed_for_good(lab, n):
    lab.eventually(show(n, "ActiveState"), "failed")
    assert lab.sh(show(n, "ExecMainStatus")) == "78"


def test_the_unit_is_valid(lab):
    # It reports unknown keys without failing.
    assert lab.sh(on(1, "systemd-analyze verify pennon.service 2>&1")) == ""


def test_secrets_are_private_and_the_key_of_the_ca_stays_behind(lab):
    assert lab.sh("find pennon-cluster -name ca.key") == "pennon-cluster/ca.key"
    for file in ["operator.token", "node.key"]:
        error = lab.sh(on(1, f"sudo -u nobody cat /etc/pennon/{file}"), codes=[1])
        assert "Permission denied" in error
    assert lab.sh(on(1, "ps -o user= -C pennon")) == "pennon"


def test_the_installation_can_be_repeated(lab):
    install(lab, 1)
    lab.sh("pennon flag get pay --url https://10.0.0.1:7400")


def test_restarts_in_a_row_fail_no_write(lab):
    with load(lab):
        for n in [1, 2, 3] * 2:
            lab.sh(on(n, "systemctl restart pennon"))
            lab.sh(
                f"curl -f --cacert $PENNON_CA_FILE https://10.0.0.{n}:7400/readyz?for=startup"
            )


def test_sighup_is_ignored(lab):
    before = lab.sh(show(1, "MainPID"))
    lab.sh(on(1, "systemctl kill -s HUP pennon"))
    kill_switch(lab, "--url https://10.0.0.1:7400")
    assert lab.sh(show(1, "MainPID")) == before


@pytest.mark.parametrize("fault", ["kill -s KILL pennon", "reboot"])
def test_the_node_returns_after(lab, fault):
    before = lab.sh(show(1, "InvocationID"))
    # A reboot can stop nsenter for good.
    limited = "timeout -s KILL 10"
    lab.sh(f"{limited} {on(1, f'systemctl {fault}')} || true")
    lab.eventually(f"{limited} {show(1, 'InvocationID')} | grep . | grep -v {before}")
    lab.eventually(show(1, "ActiveState"), "active")


def test_invalid_settings_fail_the_unit(lab):
    damage = """sed -i '1i min_free = "1GiB"' /etc/pennon/node.toml"""
    with broken(lab, damage, "sed -i 1d /etc/pennon/node.toml; systemctl start pennon"):
        lab.sh(on(1, "systemctl restart pennon"), codes=[1])
        assert_failed_for_good(lab, 1)
        lab.eventually(on(1, "systemctl status pennon | grep min_free"))


def test_a_diverged_node_fails_the_unit(lab):
    marker = "/var/lib/pennon/data/DIVERGED"
    with broken(
        lab,
        f"echo planted | sudo -u pennon tee {marker}",
        f"rm {marker}; systemctl start pennon",
    ):
        lab.sh(on(1, "systemctl start pennon"), codes=[1])
        assert_failed_for_good(lab, 1)


@pytest.mark.parametrize(
    ("damage", "repair"),
    [
        pytest.param(
            "systemd-run -u squatter --socket-property ListenStream=10.0.0.1:7400 sleep infinity",
            "systemctl stop 'squatter.*'",
            id="port",
        ),
        pytest.param(
            "chmod 0 /var/lib/pennon/data", "chmod 700 /var/lib/pennon/data", id="disk"
        ),
        pytest.param(
            """sed -i '/^listen/c listen = "late.test:7400"' /etc/pennon/node.toml""",
            "echo 10.0.0.1 late.test >>/etc/hosts",
            id="dns",
        ),
    ],
)
def test_the_node_restarts_until_it_has_its(lab, damage, repair):
    with broken(lab, damage, repair):
        lab.sh(on(1, "systemctl start --no-block pennon"))
        # More than systemd's default limit of starts.
        lab.eventually(f"(($({show(1, 'NRestarts')}) > 5))")
    lab.eventually(show(1, "ActiveState"), "active")


def test_a_node_without_a_leader_says_so_and_then_starts(lab):
    for n in [1, 2, 3]:
        lab.sh(on(n, "systemctl stop pennon"))
        assert lab.sh(show(n, "Result")) == "success"
    lab.sh(on(1, "systemctl start --no-block pennon"))
    lab.eventually(f"{show(1, 'StatusText')} | grep -iE 'leader|quorum'")
    assert lab.sh(show(1, "TimeoutStartUSec")) == "infinity"
    for n in [1, 2, 3]:
        lab.sh(on(n, "systemctl start pennon"))


def test_a_host_is_added_later(lab):
    lab.sh(deployment("--add"))
    install(lab, 4)
    wait_for_members(lab, NODES, "n4")
    kill_switch(lab, "--url https://10.0.0.4:7400")
    lab.sh(f"{on(4, 'systemctl disable --now pennon')} && pennon cluster remove n4")


def test_root_recovers_a_survivor_and_a_fenced_node_fails_the_unit(lab):
    old = lab.sh("pennon cluster status -o json | jq -er .cluster_id")
    transcript = commands(manual("docs/runbook.md", "--survivor /var/lib/pennon/data"))
    steps = [line[2:] for line in transcript if line.startswith("$ sudo")]
    with pay_is_turned_off(lab):
        for n in [1, 2]:
            lab.sh(on(n, "systemctl stop pennon"))
        lab.sh("pennon flag disable pay --env production", codes=[5, 9])
        lab.sh(on(3, re.sub(r"[0-9a-f]{32}", old, "\n".join(steps))))
    for n in [1, 2]:
        lab.sh(on(n, "systemctl start --no-block pennon"))
        assert_failed_for_good(lab, n)
        lab.sh(
            on(
                n,
                "cd /var/lib/pennon; cat data/REPLACED; mv data old; systemctl start pennon",
            )
        )
