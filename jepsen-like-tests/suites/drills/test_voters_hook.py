"""The chart's hook beside real nodes that have no leader."""

import os
from pathlib import Path

from rig.cluster import Cluster
from rig.processes import PENNON, ROOT, Server, run, until


class Pods(Cluster):
    """Its members have the names of a StatefulSet's pods."""

    def start(self, *names):
        for name in names:
            line = f"""serve --name pod-{self.seeds.index(name)} --data {name} {self.options}
                --listen {self.apis[name]} --peer-listen {self.peers[name]}"""
            log = self.folder / f"{name}.log"
            self.running[name] = Server(log, PENNON, *line.split(), env={})


def test_without_a_leader_it_passes_only_if_allowed_and_no_voter_goes(folder):
    with Pods(folder, 3) as cluster:

        def hook(voters, is_allowed, code):
            variables = {
                "PATH": f"{Path(PENNON).parent}:{os.environ['PATH']}",
                "PENNON_URL": cluster.environ["PENNON_URL"],
                "HOOK": "pre-upgrade",
                "STATEFULSET": "pod",
                "VOTERS": str(voters),
                "ALLOW_DEGRADED": str(is_allowed).lower(),
                "REMOVE_AFTER": "10m",
                "DEADLINE_SECONDS": "1",
            }
            script = ROOT / "node/deploy/helm/files/set-voters.sh"
            return run("bash", script, env=variables, codes=[code]).stderr

        assert "not stored" not in hook(3, True, 0)
        cluster.kill("n2", "n3")
        until(lambda: cluster.call("cluster")["failure_tolerance"] < 0, True)
        assert "the voter target was not stored" in hook(3, True, 0)
        assert "a voter's pod would go" in hook(1, True, 1)
        assert "error: the cluster " in hook(3, False, 1)
