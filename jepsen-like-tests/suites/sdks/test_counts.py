"""Evaluation counts of every client, at a flush and through the loss of its node."""

from typing import Any

import pytest
from rig.cluster import Cluster
from rig.processes import until


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_counts_are_exact_or_short_by_a_stated_gap(tmp_path, connect, how):
    with Cluster(tmp_path, size=3) as cluster:
        cluster.flag("a")
        client = connect(cluster.urls, service="shop")
        first = client.status()["endpoint"]
        node = cluster.seeds[cluster.urls.index(first)]

        def counted():
            traffic = cluster.call("environments/production/flags/a/usage")
            return sum(one["total"] for one in traffic["series"]), traffic["gaps"]

        client.evaluate_many("a", 1000)
        until(lambda: counted()[0] > 0)
        client.evaluate_many("a", 200)
        getattr(cluster, how)(node)
        client.evaluate_many("a", 30)
        until(lambda: client.status()["endpoint"] != first)
        client.wait_for(until(lambda: cluster.flag("b")))
        client.evaluate_many("a", 4)
        client.close()
        cluster.start(node)
        cluster.wait_until_ready()

        total, gaps = counted()
        crash = [gap for gap in gaps if gap.startswith(f"counts that node {node} ")]
        lost = [int(gap.split()[2]) for gap in gaps if gap.startswith("up to ")]
        assert len(crash) == (how == "kill")
        assert len(crash) + len(lost) == len(gaps), gaps
        # The first query has made the node save what it had.
        assert total <= 1234 and (
            total + sum(lost) >= 1234 or (crash and total >= 1000)
        )
        assert cluster.call("environments/production/clients")["others"] == []


def test_each_flush_of_an_on_demand_client_delivers_its_counts(
    cluster: Cluster, connect: Any
) -> None:
    cluster.flag("a")
    client = connect(cluster.urls, on_demand=True)
    for total in (10, 20, 30):
        client.evaluate_many("a", 10)
        client.flush()
        traffic = cluster.call("environments/production/flags/a/usage")
        assert sum(one["total"] for one in traffic["series"]) == total
