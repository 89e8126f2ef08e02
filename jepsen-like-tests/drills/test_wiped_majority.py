"""Wiped nodes form no second cluster beside survivors, and the runbook's recovery works. Run it with scripts/drills."""

import time

from cluster import NAMES, SEEDS, until
from drill import Drill


class WipedMajorityTest(Drill):
    def test_two_of_three(self):
        # A follower, because a leader would contact the wiped nodes anyway.
        survivor = next(name for name in SEEDS if name != self.cluster.leader())
        self.lose([name for name in SEEDS if name != survivor], [survivor])

    def test_three_of_five(self):
        self.cluster.start("n4", "n5")
        self.cluster.pennon("autopilot set --voters 5")
        self.cluster.settle(NAMES[:5])
        # Every --join address then answers with an empty directory.
        self.lose(SEEDS, ["n4", "n5"])

    def lose(self, wiped, survivors):
        cluster, load = self.cluster, self.load
        old = cluster.status()["cluster_id"]
        # No design keeps a write that only the wiped majority had, so the survivors catch up first.
        with load.writing:
            until([], lambda: [name for name in survivors if load.missing_on(name)])
            cluster.kill(*wiped)
            cluster.wipe(*wiped)
            written, evaluations = len(load.written), load.evaluations
        cluster.start(*wiped)
        for name in wiped:
            until(200, lambda name=name: cluster.request(name, "GET", "/livez")[0])

        # Three times as long as these nodes needed to form the first cluster.
        end = time.monotonic() + max(15, 3 * self.seconds_to_form)
        while time.monotonic() < end:
            for name in wiped:
                self.assertIn(cluster.status(name).get("cluster_id"), [None, old])
            time.sleep(0.5)
        load.stop()
        self.assertEqual(len(load.written), written)
        self.assertGreater(load.evaluations, evaluations)

        # docs/runbook.md, "Recover from a lost majority".
        voters = sorted(cluster.running)
        cluster.stop(*wiped)
        cluster.stop(*survivors)
        cluster.pennon(f"recover --survivor {survivors[0]} --data recovered --name n1")
        cluster.wipe(*voters)
        (self.directory / "recovered").rename(self.directory / "n1")
        cluster.start(*voters)
        until(200, lambda: cluster.request("n1", "GET", "/readyz")[0])
        cluster.pennon(f"autopilot set --voters {len(voters)}")
        cluster.settle(voters)
        self.assertNotEqual(cluster.status()["cluster_id"], old)
        load.verify()
