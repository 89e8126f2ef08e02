"""A real ClickHouse that is slow or fails, while the node has only the latest events of an experiment."""

import contextlib
import os
import signal
import time
from pathlib import Path

import pytest
from rig.cluster import Cluster
from rig.processes import PENNON, Server, free_addresses, run, until
from sinks import servers
from sinks.events import exposure, send, start, wait_for_sinks, write_sinks

ENV = "production"
RESULTS = f"experiment results test --env {ENV}"
TIMEOUT_SECONDS = 20
# With `break`, ClickHouse answers from the rows that it has read in time.
PROFILE = f"""<max_execution_time>{TIMEOUT_SECONDS}</max_execution_time>
    <timeout_overflow_mode>break</timeout_overflow_mode>
    <max_block_size>100</max_block_size><max_threads>1</max_threads>"""
SLOW = "sleepEachRow(0.01)"
FAILING = "throwIf(id != '')"


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    (address,) = free_addresses(1)
    with contextlib.chdir(tmp_path_factory.mktemp("failures")):
        run(PENNON, "tls", "create", "127.0.0.1")
        with servers.clickhouse(int(address.split(":")[1]), PROFILE) as server:
            server.wait_for(address)
            yield f"https://{address}"


@pytest.fixture(scope="module")
def cluster(url):
    """The variants are equal, but `b` wins among the events that the node retains."""
    Path("password").write_text(servers.PASSWORD)
    house = {"type": "clickhouse", "url": url, "ca-file": "pennon-tls/ca.pem"}
    write_sinks({"house": house | {"user": "pennon", "password-file": "password"}})
    with Cluster(Path.cwd(), 1, "--sinks-file sinks.toml") as started:
        started.run(f"retention put {ENV} --ack applied --value", '{"events": 10000}')
        started.metric("buy")
        start(started, ENV, "test", ["a", "b"], "buy")
        for better in "ab":
            events = []
            for n in range(5000):
                subject, variant = f"{better}{n}", "ab"[n % 2]
                events.append(exposure("test", subject, variant))
                if n % 10 < (8 if variant == better else 2):
                    events.append({"subject_key": subject, "metric": "buy"})
            send(started, ENV, better, events)
            wait_for_sinks(started, ENV)
        assert verdict(started) == ("clickhouse", "inconclusive")
        assert verdict(started, "--backend local") == ("local", "invalid")
        yield started


def verdict(cluster, options=""):
    found = cluster.json(f"{RESULTS} {options}")
    return found["backend"], found["verdict"]["outcome"]


@contextlib.contextmanager
def reading(url, expression):
    """ClickHouse evaluates the expression for each row that it sums. Counting the rows is not affected."""
    alter = "ALTER TABLE pennon_events"
    servers.sql(url, f"{alter} DROP COLUMN value")
    servers.sql(url, f"{alter} ADD COLUMN value Float64 ALIAS 1 + {expression}")
    try:
        yield
    finally:
        servers.sql(url, f"{alter} MODIFY COLUMN value Float64 ALIAS 1")


def accept_inserts(url):
    """`reading` leaves a column that takes none."""
    servers.sql(url, "ALTER TABLE pennon_events DROP COLUMN value")
    servers.sql(url, "ALTER TABLE pennon_events ADD COLUMN value Float64 DEFAULT 1")


@contextlib.contextmanager
def damaged(subject):
    """The node's event with this subject cannot be decoded."""
    files = Path("n1/exposures").iterdir()
    [path] = [one for one in files if subject in one.read_bytes()]
    offset = path.read_bytes().index(subject)
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), b"\xff" * len(subject), offset)
        try:
            yield
        finally:
            os.pwrite(file.fileno(), subject, offset)


def test_an_abandoned_query_is_cancelled(cluster, url):
    running = "SELECT count() FROM system.processes WHERE query LIKE 'SELECT division%'"
    with reading(url, SLOW):
        with Server(
            Path.cwd() / "cli.log", PENNON, *RESULTS.split(), env=cluster.environ
        ):
            until(lambda: servers.sql(url, running), "1\n")
        began = time.monotonic()
        until(lambda: servers.sql(url, running), "0\n")
        assert time.monotonic() - began < TIMEOUT_SECONDS - 4


@pytest.mark.parametrize(
    ("expression", "error"), [(SLOW, "Timeout exceeded"), (FAILING, "throwIf")]
)
def test_a_failed_query_gives_no_winner(cluster, url, expression, error):
    with reading(url, expression):
        found = cluster.json(f"{RESULTS} --timeout 5s")
    assert found["verdict"]["outcome"] == "not_enough_data"
    assert found["incomplete"]
    assert error in " ".join(found["warnings"])


def test_there_are_no_results_if_the_node_cannot_check_them_for_a_stall(cluster, url):
    line = f"{RESULTS} --backend clickhouse"
    # After an eviction, the node indexes all its events again, but counts only the new ones.
    accept_inserts(url)
    filler = {"flag": "filler", "variant": "on", "subject_key": "s"}
    send(cluster, ENV, "filler", [filler] * 2600)
    wait_for_sinks(cluster, ENV)
    with damaged(b"b4000"):
        refused = cluster.run(line, codes=[5])
    assert "crc mismatch" in refused.stderr
    found = cluster.json(line)
    assert sum(one["subjects"] for one in found["variants"]) == 10_000


def test_the_retained_events_alone_never_become_final(cluster, url):
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    with reading(url, FAILING):
        cluster.run(f"experiment stop test --env {ENV} --late 0s")
        # This is longer than final results wait for a sink that is only behind.
        later = f"env LD_PRELOAD={library} FAKETIME=+2d DONT_FAKE_MONOTONIC=1"
        cluster.stop("n1")
        cluster.start("n1", wrapper=later)
        cluster.wait_until_ready()
        time.sleep(15)
        assert verdict(cluster) == ("local", "not_enough_data")
    until(lambda: verdict(cluster), ("final", "inconclusive"))


def test_a_query_ends_at_its_deadline_even_if_nobody_cancels_it(cluster, url):
    running = "SELECT count() FROM system.processes WHERE query LIKE 'SELECT division%'"
    accept_inserts(url)
    start(cluster, ENV, "short", ["a", "b"], "buy")
    send(cluster, ENV, "short", [exposure("short", str(n), "a") for n in range(3000)])
    wait_for_sinks(cluster, ENV)
    # A stop gives ClickHouse less than five seconds. The frozen node cannot send KILL QUERY.
    stop = f"experiment stop short --env {ENV} --backend clickhouse".split()
    with (
        reading(url, SLOW),
        Server(Path.cwd() / "cli.log", PENNON, *stop, env=cluster.environ),
    ):
        until(lambda: servers.sql(url, running), "1\n")
        began = time.monotonic()
        cluster.running["n1"].process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: servers.sql(url, running), "0\n")
        finally:
            cluster.running["n1"].process.send_signal(signal.SIGCONT)
        assert time.monotonic() - began < TIMEOUT_SECONDS / 2
