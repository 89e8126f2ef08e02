"""The sink against the newest ClickHouse engine that installs without a server."""

import contextlib
from pathlib import Path

import pytest
from rig.cluster import Cluster
from rig.processes import PENNON, free_addresses, run, until
from sinks import servers
from sinks.events import exposure, send, start, statuses, wait_for_sinks, write_sinks

TABLES = {"window": "db.events", "new": "replicated.new", "plain": "replicated.plain"}


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    [address] = free_addresses(1)
    with (
        contextlib.chdir(tmp_path_factory.mktemp("current")),
        servers.chdb(int(address.split(":")[1])),
    ):
        run(PENNON, "tls", "create", "127.0.0.1")  # servers.sql loads this CA.
        for name in ["db", "replicated"]:
            servers.sql(f"http://{address}", f"CREATE DATABASE {name}")
        yield f"http://{address}"


@pytest.fixture(scope="module")
def cluster(url):
    sink = {"type": "clickhouse", "url": url}
    write_sinks(
        {
            name: sink | {"table": table, "environments": [name]}
            for name, table in TABLES.items()
        }
    )
    options = "--sinks-file sinks.toml"
    with Cluster(Path.cwd(), 3, options, environment="window") as started:
        started.cli("metric create visits --kind count")
        start(started, "window", "trial", ["a", "b"], "visits")
        send(started, "window", "first", [exposure("trial", "first", "a")])
        wait_for_sinks(started, "window")
        yield started


def test_a_resend_restores_rows_within_a_deduplication_window(cluster, url):
    def count():
        return int(servers.sql(url, "SELECT count() FROM db.events FINAL"))

    def lose_rows():
        servers.sql(
            url, "ALTER TABLE db.events DELETE WHERE 1 SETTINGS mutations_sync = 2"
        )

    window = "non_replicated_deduplication_window = 100"
    servers.sql(url, f"ALTER TABLE db.events MODIFY SETTING {window}")
    # The table remembers the first resend, and the second one is the same block.
    for _ in range(2):
        lose_rows()
        until(
            lambda: (
                cluster.cli(
                    "experiment results trial --env window --backend clickhouse"
                )
                and count() == 1
            )
        )


def test_a_new_table_in_a_replicated_database_is_replicated(cluster):
    cluster.cli("env create new")
    send(cluster, "new", "one", [{"subject_key": "s", "metric": "visits"}])

    def error():
        return statuses(cluster, "new", cluster.leader())[0].get("error", "")

    # The engine gets as far as the path in Keeper, which only a real Replicated database fills in.
    assert "Macro 'uuid' in engine arguments" in until(error)


def test_a_plain_table_in_a_replicated_database_is_a_finding(cluster, url):
    servers.sql(url, "CREATE TABLE replicated.plain AS db.events")
    cluster.cli("env create plain")
    send(cluster, "plain", "one", [{"subject_key": "s", "metric": "visits"}])

    def reports():
        return cluster.run("doctor --env plain", codes=range(256)).stdout

    assert "set a new `table`" in until(
        lambda: "is not replicated" in (text := reports()) and text
    )
    assert "is not replicated" not in cluster.cli("events status --env window")
