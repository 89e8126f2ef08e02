"""Outcomes with ids, from the Go client to a real node."""

from collections.abc import Callable
from typing import Any

import pytest
from rig.cluster import Cluster

Connect = Callable[..., Any]
pytestmark = pytest.mark.parametrize("connect", ["golang"], indirect=True)


def test_an_id_counts_once_across_processes_and_times(
    cluster: Cluster, connect: Connect
) -> None:
    cluster.metric("purchase")
    cluster.metric("revenue")
    for _ in range(2):
        client = connect(cluster.urls)
        for _ in range(2):
            for metric in ["purchase", "revenue", "purchase"]:
                client.track(metric, "ada", 49.9, None, "order 1001")
            client.track("purchase", "bob", None, None, 1042)
            assert client.flush() == 0
        status = client.status()
        assert (status["events_recorded"], status["events_sent"]) == (8, 8)
    assert sorted((one["metric"], one["id"]) for one in cluster.events()) == [
        ("purchase", "1042"),
        ("purchase", "2203352874-1396030943"),
        ("revenue", "2203352874-1396030943"),
    ]


@pytest.mark.parametrize("metrics", [["typo", "purchase"], ["purchase", "typo"]])
def test_a_rejection_spares_another_outcome_with_its_id(
    cluster: Cluster, connect: Connect, metrics: list[str]
) -> None:
    cluster.metric("purchase")
    client = connect(cluster.urls)
    for metric in metrics:
        client.track(metric, "ada", None, None, "order-1")
    assert client.flush() == 1
    assert [one["metric"] for one in cluster.events()] == ["purchase"]


def test_an_id_with_another_value_is_a_loss(cluster: Cluster, connect: Connect) -> None:
    cluster.metric("purchase")
    client = connect(cluster.urls)
    for value in [49.9, 59.9]:
        client.track("purchase", "ada", value, None, "order-1")
    assert client.flush() == 1
    assert [one["value"] for one in cluster.events()] == [49.9]
