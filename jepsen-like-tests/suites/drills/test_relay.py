"""Relays that cannot reach the cluster."""

import http.client
import os
from pathlib import Path

from drills.monitoring import monitored, query
from rig.cluster import Cluster
from rig.processes import run, until
from rig.relay import relay

EXAMPLE = Path(__file__).parents[3] / "docs/examples/sidecar.php"


def test_php_evaluates_through_a_sidecar_during_a_full_outage(tmp_path):
    with Cluster(tmp_path, 3) as cluster:
        cluster.flag("checkout")
        token = cluster.token("server")
        sidecar, address = relay(cluster, "sidecar", cluster.token("relay"))
        environ = os.environ | {
            "PENNON_URL": f"http://{address}",
            "PENNON_TOKEN": token,
        }

        def evaluate():
            return run("php", EXAMPLE, "checkout", "ada", env=environ).stdout.split()

        with sidecar:
            assert evaluate()[0] == "true"
            cluster.cli("flag disable checkout -e production --ack delivered")
            assert evaluate()[0] == "false"
            assert "sidecar" in cluster.cli("cluster status")
            scraper = http.client.HTTPConnection(address, timeout=15)
            bearer = {"Authorization": f"Bearer {token}"}
            scraper.request("GET", "/metrics", headers=bearer)
            assert b"\npennon_relay_info{" in scraper.getresponse().read()
            scraper.close()
            cluster.kill(*cluster.seeds)
            misplaced = cluster.run("relay --data n1 --listen 127.0.0.1:0", codes=[1])
            assert "data directory of a node" in misplaced.stderr
            until(evaluate, ["false", "STALE"])
            sidecar.kill()
            sidecar.start()
            sidecar.wait_for(address)
            assert evaluate() == ["false", "STALE"]


def test_prometheus_fires_for_a_cut_off_relay_that_it_does_not_scrape(tmp_path):
    with (
        Cluster(tmp_path, 3, tls=True) as cluster,
        monitored(cluster) as prometheus,
    ):
        cluster.flag("checkout")
        region, _ = relay(cluster, "eu", cluster.token("relay"))

        def firing():
            alerts = query(prometheus, 'ALERTS{alertstate="firing"}')
            return [alert["alertname"] for alert in alerts]

        with region:
            connected = 'pennon_relays{state="connected"} == 1'
            until(lambda: len(query(prometheus, connected)), 3)
            assert firing() == []
            with region.paused():
                until(firing, ["PennonRelaySilent"])
            until(firing, [])
