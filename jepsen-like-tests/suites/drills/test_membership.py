"""Autopilot heals and scales a cluster under load."""

from drills.load import NAMES, SEEDS

FIVE = NAMES[:5]


def test_lost_volume(cluster, load):
    ids = cluster.settle(SEEDS)
    # The second loss is survivable only if the first node really has its vote and the data back.
    leader = cluster.leader()
    for name in [leader, next(name for name in SEEDS if name != leader)]:
        cluster.kill(name)
        cluster.wipe(name)
        load.advance()
        cluster.start(name)
        before, ids = ids, cluster.settle(SEEDS)
        assert [n for n in SEEDS if ids[n] != before[n]] == [name]
        load.advance()
    load.verify()


def test_three_to_five_to_three_to_five(cluster, load):
    cluster.start("n4", "n5")
    cluster.settle(SEEDS, learners=["n4", "n5"])
    cluster.cli("autopilot set --voters 5")
    cluster.settle(FIVE)
    load.advance()

    # Shrinking must also work when the leader is one of those that go.
    if cluster.leader() != "n5":
        cluster.cli("cluster transfer-leader n5")
    cluster.cli("autopilot set --voters 3 --remove-after 5s")
    cluster.settle(SEEDS, learners=["n4", "n5"])
    cluster.stop("n4", "n5")
    cluster.settle(SEEDS)
    load.advance()

    cluster.cli("autopilot set --voters 5")
    cluster.start("n4", "n5")
    cluster.settle(FIVE)
    assert cluster.status()["failure_tolerance"] == 2
    cluster.kill("n1", "n2")
    load.advance()
    load.verify()


def test_vanished_learner(cluster, load):
    ids = cluster.settle(SEEDS)
    cluster.start("learner", options="--learner")
    cluster.settle(SEEDS, learners=["learner"])
    deliver = "segment put {} --env production --value {{}} --ack delivered"
    cluster.cli(deliver.format("before"))

    cluster.kill("learner")
    cluster.cli(deliver.format("during") + " --timeout 3s", codes=[7])
    cluster.cli("cluster status", codes=[7])
    cluster.cli("autopilot set --remove-after 5s")
    assert cluster.settle(SEEDS) == ids
    cluster.cli(deliver.format("after"))
    load.advance()
    load.verify()
