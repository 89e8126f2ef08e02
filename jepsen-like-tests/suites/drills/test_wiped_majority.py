"""Wiped nodes form no second cluster beside survivors, and the runbook's recovery works."""

import re
import time

from drills.load import NAMES, SEEDS
from rig.processes import until


def test_two_of_three(cluster, load):
    # A follower, because a leader would contact the wiped nodes anyway.
    survivor = next(name for name in SEEDS if name != cluster.leader())
    lose(cluster, load, [name for name in SEEDS if name != survivor], [survivor])


def test_three_of_five(cluster, load):
    cluster.start("n4", "n5")
    cluster.cli("autopilot set --voters 5")
    cluster.settle(NAMES[:5])
    # Every --join address then answers with an empty directory.
    lose(cluster, load, SEEDS, ["n4", "n5"])


def lose(cluster, load, wiped, survivors):
    old = cluster.status()["cluster_id"]
    # No design keeps a write that only the wiped majority had, so the survivors catch up first.
    with load.writing:
        until(lambda: [name for name in survivors if load.missing_on(name)], [])
        cluster.kill(*wiped)
        cluster.wipe(*wiped)
        written, evaluations = len(load.written), load.evaluations
    cluster.start(*wiped)
    for name in wiped:
        until(lambda name=name: cluster.request("GET", "/livez", node=name)[0], 200)

    # Three times as long as these nodes needed to form the first cluster.
    end = time.monotonic() + max(15, 3 * cluster.seconds_to_form)
    while time.monotonic() < end:
        for name in wiped:
            assert cluster.status(name).get("cluster_id") in [None, old]
        time.sleep(0.5)
    load.stop()
    assert len(load.written) == written
    assert load.evaluations > evaluations

    report = cluster.cli("doctor", codes=[7])
    for name in wiped:
        assert f"{name}: has no data" in report
    assert "Allow traffic" not in report
    advice = re.search(
        r"pennon recover --survivor \S+ --data \S+ --name (\w+) --replace (\w+)",
        " ".join(report.split()),
    )
    assert advice and advice[1] in survivors and advice[2] == old, report

    report = cluster.cli("doctor", node=wiped[0], codes=[7])
    assert "Run doctor with the URLs of all nodes" in report
    assert "env create" not in report

    # docs/runbook.md, "Recover from a lost majority".
    voters = sorted(cluster.running)
    cluster.stop(*wiped)
    cluster.stop(*survivors)
    cluster.cli(f"recover --survivor {survivors[0]} --data recovered --name n1")
    cluster.wipe(*voters)
    (cluster.folder / "recovered").rename(cluster.folder / "n1")
    cluster.start(*voters)
    until(lambda: cluster.request("GET", "/readyz", node="n1")[0], 200)
    cluster.cli(f"autopilot set --voters {len(voters)}")
    cluster.settle(voters)
    assert cluster.status()["cluster_id"] != old
    load.verify()
