"""Three nodes with Kafka sinks. Each test has an environment and a topic of one name."""

import contextlib
import json
import re
import time
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from kafka.broker import PASSWORD, Broker
from rig.cluster import Cluster
from rig.processes import until
from sinks.events import send, statuses, wait_for_sinks, write_sinks

OUTCOME = {"subject_key": "subject", "metric": "buy"}
# The partitions and the size limit of each topic.
TOPICS = {
    "quota": (1, None),
    "limit": (1, 256 << 10),
    "tiny": (1, 300),
    "wide": (60, None),
    "mutual": (3, None),
    "outage": (3, None),
    "grown": (2, None),
}
ERRORS = {
    "untrusted": "certificate verify failed",
    "wrong": "(?i)authentication",
    "anonymous": "certificate",
    "absent": "was not found",
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with contextlib.chdir(tmp_path_factory.mktemp("kafka")), Broker() as started:
        started.wait_for(started.plain)
        admin = AdminClient({"bootstrap.servers": started.plain})
        topics = [
            NewTopic(name, count, config={"max.message.bytes": str(limit or 1 << 20)})
            for name, (count, limit) in TOPICS.items()
        ]
        for made in admin.create_topics(topics).values():
            made.result(60)
        yield started


@pytest.fixture(scope="module")
def cluster(broker):
    Path("password").write_text(PASSWORD + "\r\n", "utf-8-sig")
    Path("wrong").write_text(PASSWORD + "!")
    Path("client.pem").write_text(Path("pennon-tls/node.pem").read_text(), "utf-16")
    trust = {"ca-file": "pennon-tls/ca.pem"}
    login = {"brokers": [broker.sasl], "user": "pennon", "password-file": "password"}
    mutual = trust | {"brokers": [broker.mutual]}
    sinks = {
        "quota": login | trust | {"user": "limited"},
        "limit": {"brokers": [broker.plain]},
        "tiny": {"brokers": [broker.plain]},
        "grown": {"brokers": [broker.plain]},
        "wide": mutual | {"cert-file": "kafka.pem", "key-file": "kafka.pem"},
        "mutual": mutual
        | {"cert-file": "client.pem", "key-file": "pennon-tls/node.key"},
        "outage": login | trust | {"mechanism": "SCRAM-SHA-512"},
        "untrusted": login | {"tls": True},
        "wrong": login | trust | {"password-file": "wrong"},
        "anonymous": mutual,
        "absent": {"brokers": [broker.plain]},
    }
    for name, sink in sinks.items():
        sink |= {"type": "kafka", "topic": name, "environments": [name]}
    write_sinks(sinks)
    options = "--sinks-file sinks.toml --log info,rdkafka=trace,pennon=debug"
    with Cluster(Path.cwd(), 3, options) as started:
        started.metric("buy")
        for name in sinks:
            started.cli(f"env create {name}")
        yield started


def records(broker, topic):
    """The key and partition of each record."""
    settings = {"bootstrap.servers": broker.plain, "group.id": "test"}
    with contextlib.closing(Consumer(settings | {"enable.auto.commit": False})) as one:
        partitions = [TopicPartition(topic, n, 0) for n in range(TOPICS[topic][0])]
        count = sum(one.get_watermark_offsets(part, 60)[1] for part in partitions)
        one.assign(partitions)
        found = one.consume(count, 60)
    assert all(json.loads(one.value())["id"] == one.key().decode() for one in found)
    return [(one.key().decode(), one.partition()) for one in found]


def assert_drains(cluster, broker, name, count):
    started = time.monotonic()
    send(cluster, name, "e", [OUTCOME] * count)
    wait_for_sinks(cluster, name)
    seconds = time.monotonic() - started
    keys = [key for key, _ in records(broker, name)]
    print(f"{name}: {count} events became {len(keys)} records in {seconds:.0f} s")
    assert set(keys) == {f"e-{n}" for n in range(count)}
    assert len(keys) < 1.01 * count
    return seconds


def test_a_backlog_drains_under_a_quota(cluster, broker):
    broker.limit("limited", 32 << 10)
    # At the quota, these take longer than one attempt may.
    seconds = assert_drains(cluster, broker, "quota", 15_000)
    assert seconds > 30, "the quota was not in force"


def test_a_backlog_drains_under_a_size_limit(cluster, broker):
    assert_drains(cluster, broker, "limit", 50_000)


def test_an_event_that_never_fits_is_skipped_and_reported(cluster, broker):
    large = OUTCOME | {"subject_key": "x" * 250}
    send(cluster, "tiny", "e", [OUTCOME] * 5 + [large] + [OUTCOME] * 5)
    for node in cluster.seeds:
        wait_for_sinks(cluster, "tiny", node)
        until(lambda node=node: statuses(cluster, "tiny", node)[0].get("oversized"), 1)
    keys = [key for key, _ in records(broker, "tiny")]
    assert sorted(keys) == sorted(f"e-{n}" for n in range(11) if n != 5)
    assert statuses(cluster, "tiny")[0]["last_gap_ms"] > 0
    assert "tiny skipped 1 event" in cluster.run("doctor", codes=range(256)).stdout
    assert "e-5" in cluster.running[cluster.leader()].log.read_text()


def test_sixty_partitions_share_a_connection_and_keep_their_keys(cluster, broker):
    assert_drains(cluster, broker, "wide", 1000)
    port = int(broker.mutual.split(":")[1])
    connections = re.findall(f":{port:04X} 01 ", Path("/proc/net/tcp").read_text())
    assert 1 <= len(connections) <= 2
    partitions = dict(records(broker, "wide"))
    # Where 0.2.0 puts them.
    assert [partitions[f"e-{n}"] for n in range(5)] == [20, 5, 38, 41, 4]


def test_new_partitions_are_used_after_a_minute(cluster, broker, monkeypatch):
    assert_drains(cluster, broker, "grown", 100)
    admin = AdminClient({"bootstrap.servers": broker.plain})
    admin.create_partitions([NewPartitions("grown", 6)])["grown"].result(60)
    monkeypatch.setitem(TOPICS, "grown", (6, None))
    time.sleep(61)
    send(cluster, "grown", "later", [OUTCOME] * 200)
    wait_for_sinks(cluster, "grown")
    assert {partition for _, partition in records(broker, "grown")} == set(range(6))


def test_a_client_certificate_is_accepted(cluster, broker):
    assert_drains(cluster, broker, "mutual", 100)


def test_nothing_is_lost_in_an_outage_and_a_failover(cluster, broker):
    assert_drains(cluster, broker, "outage", 100)
    broker.kill()
    send(cluster, "outage", "e", [OUTCOME] * 200)
    leader = cluster.leader()
    until(lambda: statuses(cluster, "outage", leader)[0].get("error"))
    cluster.kill(leader)
    broker.start()
    cluster.start(leader)
    cluster.running[leader].wait_for(cluster.apis[leader])
    wait_for_sinks(cluster, "outage")
    keys = {key for key, _ in records(broker, "outage")}
    assert keys == {f"e-{n}" for n in range(200)}


def test_refusals_are_explained_and_show_no_secret(cluster):
    for name in ERRORS:
        send(cluster, name, "e", [OUTCOME])
    leader = cluster.leader()
    for name, cause in ERRORS.items():
        error = until(lambda name=name: statuses(cluster, name, leader)[0].get("error"))
        print(f"{name}: {error}")
        assert re.search(cause, error), name
    key = Path("pennon-tls/node.key").read_text().splitlines()[1]
    for log in Path().glob("n?.log"):
        assert PASSWORD not in log.read_text() and key not in log.read_text()
