"""Two ClickHouse servers behind one address. Each test has an environment, an experiment and a table of one name."""

import contextlib
import random
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from clickhouse.pair import Pair
from rig.cluster import Cluster
from rig.processes import until
from sinks.events import exposure, send, start, statuses, wait_for_sinks, write_sinks

EXPOSED = [(str(n), "ab"[n % 2]) for n in range(1200)]
OUTCOMES = [{"subject_key": subject, "metric": "visits"} for subject, _ in EXPOSED]
# The subjects and the outcomes of each variant.
RIGHT = [(600, 600)] * 2


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        stack.enter_context(contextlib.chdir(tmp_path_factory.mktemp("pair")))
        yield Pair(stack)


@pytest.fixture
def cluster(pair, name, tmp_path):
    sink = {"type": "clickhouse", "url": f"http://{pair.address}", "table": name}
    pair.route(0)
    with contextlib.chdir(tmp_path):
        write_sinks({"house": sink | ({"cluster": "pair"} if "shared" in name else {})})
        with Cluster(tmp_path, 3, "--sinks-file sinks.toml", environment=name) as one:
            one.cli("metric create visits --kind count")
            start(one, name, name, ["a", "b"], "visits", "--breakdown plan")
            deliver(one, "exposure", [exposure(name, *one) for one in EXPOSED])
            yield one


def deliver(cluster, prefix, events):
    send(cluster, cluster.environment, prefix, events)
    wait_for_sinks(cluster, cluster.environment)


def results(cluster):
    """The sums from ClickHouse, or the reason why they are incomplete."""
    name = cluster.environment
    found = cluster.json(f"experiment results {name} --env {name} --backend clickhouse")
    if found["incomplete"]:
        return found["warnings"][0]
    return [(one["subjects"], one["metrics"][0]["sum"]) for one in found["variants"]]


def assert_heals(cluster):
    """The first complete results must be right."""
    assert (
        until(lambda: not isinstance(found := results(cluster), str) and found) == RIGHT
    )


@pytest.mark.parametrize("name", ["apart"])
def test_servers_that_share_no_table_give_incomplete_results(cluster, pair):
    pair.route(1)
    deliver(cluster, "outcome", OUTCOMES)
    assert results(cluster).startswith("ClickHouse has 1200 of the 2400 events")
    pair.route(0)
    assert results(cluster).startswith("ClickHouse has 1200 of the 2400 events")
    stopped = cluster.run("experiment stop apart --env apart --backend clickhouse")
    assert "the results are incomplete" in stopped.stderr
    for turns in [(0, 1), (1, 0, 0), (0, 1, 1)]:
        pair.route(*turns)
        assert isinstance(found := results(cluster), str) or found == RIGHT
    pair.route(1)
    assert_heals(cluster)


@pytest.mark.parametrize("name", ["shared"])
def test_a_replicated_table_gives_right_results_from_either_server(cluster, pair):
    pair.route(0, 1)
    for part in range(4):
        deliver(cluster, f"outcome-{part}", OUTCOMES[part::4])
    for turns in [(0, 1), (0,), (1,)]:
        pair.route(*turns)
        assert_heals(cluster)
    assert "lacks delivered" not in Path(f"{cluster.leader()}.log").read_text()


@pytest.mark.parametrize("name", ["shared_behind"])
def test_a_replica_that_is_behind_gives_incomplete_results(cluster, pair):
    until(lambda: pair.sql(1, "SELECT count() FROM shared_behind"), "1200")
    pair.sql(1, "SYSTEM STOP REPLICATION QUEUES default.shared_behind")
    deliver(cluster, "outcome", OUTCOMES)
    assert results(cluster) == RIGHT
    pair.route(1)
    assert results(cluster).startswith("ClickHouse has 1200 of the 2400 events")
    # Whichever statement the replica answers.
    for turns in [(1, 0, 0), (0, 1, 0), (0, 0, 1)]:
        pair.route(*turns)
        assert isinstance(found := results(cluster), str) or found == RIGHT
    pair.sql(1, "SYSTEM START REPLICATION QUEUES default.shared_behind")
    pair.route(1)
    assert_heals(cluster)


@pytest.mark.parametrize("name", ["shared_dropped"])
def test_a_dropped_replicated_table_is_created_and_filled_again(cluster, pair):
    for server in range(2):
        pair.sql(server, "DROP TABLE shared_dropped")
    pair.route(0, 1)
    deliver(cluster, "outcome", OUTCOMES)
    assert_heals(cluster)
    assert not statuses(cluster, "shared_dropped")[0]["gap"]


@pytest.mark.parametrize("name", ["evicted"])
def test_lost_rows_that_the_nodes_have_evicted_are_a_gap(cluster, pair):
    cluster.run("retention put evicted --ack applied --value", '{"events": 10000}')
    deliver(cluster, "outcome", OUTCOMES)
    filler = {"flag": "other", "variant": "on", "subject_key": "s"}
    for part in range(4):
        deliver(cluster, f"filler-{part}", [filler] * 3000)
    assert results(cluster) == RIGHT
    pair.sql(0, "ALTER TABLE evicted DELETE WHERE type = 'outcome'")
    for node in cluster.seeds:
        until(lambda node=node: statuses(cluster, "evicted", node)[0]["gap"])
    assert statuses(cluster, "evicted")[0]["last_gap_ms"] > 0
    reason = "ClickHouse lacks 1200 events of the experiment's days that the nodes have evicted"
    until(lambda: results(cluster), reason)


@pytest.mark.parametrize("name", ["first"])
def test_results_are_equal_without_repeats(cluster):
    cluster.cli("metric create spend --kind sum --window 1h")
    chance, now = random.Random(1), datetime.now(UTC)

    def event():
        at = now - timedelta(seconds=chance.randrange(36_000))
        return {"subject_key": str(chance.randrange(200)), "at": at.isoformat()}

    visits = [event() for _ in range(3000)]
    orders = [event() | {"metric": "spend", "value": n} for n in range(1000)]
    deliver(cluster, "order", orders)
    found, accepted = [], []
    for repeats in ["true", "false"]:
        key = f"repeats-{repeats}"
        put = "retention put first --force --ack applied --value"
        cluster.run(put, f'{{"repeats": {repeats}}}')
        start(cluster, "first", key, ["a", "b"], "spend")
        seen = [
            exposure(key, "", "ab"[int(one["subject_key"]) % 2]) | one for one in visits
        ]
        accepted.append(send(cluster, "first", key, seen)["accepted"])
        wait_for_sinks(cluster, "first")
        for backend in ["local", "clickhouse"]:
            one = cluster.json(f"experiment results {key} -e first --backend {backend}")
            found.append([one[field] for field in ["variants", "daily", "outcomes"]])
    assert accepted[0] == 3000 and accepted[1] < 2000
    assert found == [found[0]] * 4
