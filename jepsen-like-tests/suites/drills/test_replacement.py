"""Replaces every node in turn, gated only by `cluster status`. DRILL_EVENTS sets the number of events."""

import os
from concurrent.futures import ThreadPoolExecutor

from drills.load import ENV, SEEDS
from rig.processes import until

EVENTS = int(os.environ.get("DRILL_EVENTS", "100000"))


def test_no_event_is_lost(cluster):
    def send(first):
        events = [
            {"id": f"e{n}", "subject_key": f"user-{n}", "flag": "f", "variant": "on"}
            for n in range(first, first + 1_000)
        ]
        body = {"events": events}
        until(lambda: cluster.request("POST", f"{ENV}/events", body)[0], 200)

    def verdict():
        return cluster.cli("cluster status", codes=range(9)).partition("\n")[0]

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(send, range(0, EVENTS, 1_000)))
    until(lambda: "voters" in cluster.cli("autopilot get cluster", codes=range(9)))
    for name in SEEDS:
        cluster.kill(name)
        cluster.wipe(name)
        cluster.start(name)
        # The status shows the progress, and each change of it gets more time.
        while (status := cluster.run("cluster status", codes=range(9))).returncode:
            until(lambda: verdict() != status.stdout.partition("\n")[0])
    for name in SEEDS:
        status = cluster.json("events status --env production", node=name)
        assert status["retained"] == EVENTS, name
