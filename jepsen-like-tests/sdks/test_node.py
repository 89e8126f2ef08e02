"""Runs the tests that are particular to the JavaScript client."""

import subprocess

from test_python import HERE, environ, when


def test_node(cluster):
    cluster.flag("has", when("x", "exists"))
    cluster.flag("is", when("x", "in", "a\ufffd", 1e30, 0, "é" * 3000))
    cluster.flag("nested", when("org.plan", "in", "pro"))
    command = ["node", "--expose-gc", HERE / "client.test.mjs"]
    subprocess.run(command, env=environ(cluster), check=True, timeout=120)


def test_a_script_ends_by_itself_and_sends_its_events(cluster):
    cluster.metric("purchase")
    script = "require('pennon').Client.fromEnv().then((c) => c.track('purchase', 'u'))"
    command = ["node", "-e", script]
    subprocess.run(command, env=environ(cluster), cwd=HERE, check=True, timeout=60)
    assert [event["metric"] for event in cluster.events()] == ["purchase"]
