"""Autopilot heals and scales a cluster under load. Run it with scripts/drills."""

from cluster import NAMES, SEEDS
from drill import Drill

FIVE = NAMES[:5]


class MembershipTest(Drill):
    def test_lost_volume(self):
        cluster, ids = self.cluster, self.ids
        # The second loss is survivable only if the first node really has its vote and the data back.
        leader = cluster.leader()
        for name in [leader, next(name for name in SEEDS if name != leader)]:
            cluster.kill(name)
            cluster.wipe(name)
            self.load.advance()
            cluster.start(name)
            before, ids = ids, cluster.settle(SEEDS)
            self.assertEqual([n for n in SEEDS if ids[n] != before[n]], [name])
            self.load.advance()
        self.load.verify()

    def test_three_to_five_to_three_to_five(self):
        cluster = self.cluster
        cluster.start("n4", "n5")
        cluster.settle(SEEDS, learners=["n4", "n5"])
        cluster.pennon("autopilot set --voters 5")
        cluster.settle(FIVE)
        self.load.advance()

        # Shrinking must also work when the leader is one of those that go.
        if cluster.leader() != "n5":
            cluster.pennon("cluster transfer-leader n5")
        cluster.pennon("autopilot set --voters 3 --remove-after 5s")
        cluster.settle(SEEDS, learners=["n4", "n5"])
        cluster.stop("n4", "n5")
        cluster.settle(SEEDS)
        self.load.advance()

        cluster.pennon("autopilot set --voters 5")
        cluster.start("n4", "n5")
        cluster.settle(FIVE)
        self.assertEqual(cluster.status()["failure_tolerance"], 2)
        cluster.kill("n1", "n2")
        self.load.advance()
        self.load.verify()

    def test_vanished_learner(self):
        cluster = self.cluster
        cluster.start("learner")
        cluster.settle(SEEDS, learners=["learner"])
        deliver = "segment put {} --env production --value {{}} --ack delivered"
        cluster.pennon(deliver.format("before"))

        cluster.kill("learner")
        cluster.pennon(deliver.format("during") + " --timeout 3s", codes=[7])
        cluster.pennon("cluster status", codes=[7])
        cluster.pennon("autopilot set --remove-after 5s")
        self.assertEqual(cluster.settle(SEEDS), self.ids)
        cluster.pennon(deliver.format("after"))
        self.load.advance()
        self.load.verify()
