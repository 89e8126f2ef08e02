"""Runs the tests that are particular to the JavaScript client."""

from rig.documents import OFF, when
from rig.processes import WORK, run


def test_node(cluster):
    cluster.flag("has", when("x", "exists"))
    cluster.flag("is", when("x", "in", "a\ufffd", 1e30, 0, "é" * 3000))
    cluster.flag("nested", when("org.plan", "in", "pro"))
    cluster.flag("killed", OFF)
    command = ["node", "--expose-gc", WORK / "sdks/client.test.mjs"]
    run(*command, env=cluster.client_environ(), timeout=120)


def test_a_script_ends_by_itself_and_sends_its_events(cluster):
    cluster.metric("purchase")
    script = "require('pennon').Client.fromEnv().then((c) => c.track('purchase', 'u'))"
    command = ["node", "-e", script]
    run(*command, env=cluster.client_environ(), cwd=WORK, timeout=60)
    assert [event["metric"] for event in cluster.events()] == ["purchase"]
