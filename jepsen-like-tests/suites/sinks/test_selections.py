"""Filters, activation and named units in both backends, against SQLite's own computation.

REFERENCE_DIR names a folder with nsw.csv, whose people are then analyzed too.
"""

import contextlib
import csv
import json
import os
import random
import sqlite3
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from rig.cluster import Cluster
from rig.processes import PENNON, free_addresses, run, until
from sinks import servers
from sinks.events import exposure, send, start, statuses, wait_for_sinks, write_sinks

ENGINES = ["debian", "chdb"]
BEGAN = datetime(2025, 3, 1, tzinfo=UTC)
ODD = "it's \\ ');--"
# For each metric, its conditions, and the same in SQLite.
FILTERS = {
    "all": ([], "1"),
    "shoes": (
        [{"attribute": "category", "op": "in", "values": ["shoes", ODD]}],
        f"category IN ('shoes', '{ODD.replace(chr(39), chr(39) * 2)}')",
    ),
    "others": (
        [
            {
                "attribute": "category",
                "op": "starts_with",
                "values": ["sh"],
                "negate": True,
            },
            {"attribute": "price", "op": "gte", "values": [0.3]},
        ],
        "category NOT LIKE 'sh%' AND price >= 0.3",
    ),
    "exact": (
        [
            {"attribute": "price", "op": "in", "values": [0.3, 2]},
            {"attribute": "category", "op": "contains", "values": ["o", "t"]},
            {"attribute": "category", "op": "ends_with", "values": ["s"]},
        ],
        "price IN (0.3, 2) AND category IN ('shoes', 'shirts', 'hats')",
    ),
}


@pytest.fixture(scope="module")
def urls(tmp_path_factory):
    https, http = free_addresses(2)
    with contextlib.ExitStack() as stack:
        stack.enter_context(contextlib.chdir(tmp_path_factory.mktemp("selections")))
        run(PENNON, "tls", "create", "127.0.0.1")
        server = stack.enter_context(servers.clickhouse(int(https.split(":")[1])))
        stack.enter_context(servers.chdb(int(http.split(":")[1])))
        server.wait_for(https)
        yield {"debian": f"https://{https}", "chdb": f"http://{http}"}


@pytest.fixture(scope="module")
def cluster(urls):
    Path("password").write_text(servers.PASSWORD)
    login = {
        "user": "pennon",
        "password-file": "password",
        "ca-file": "pennon-tls/ca.pem",
    }
    house = {
        "type": "clickhouse",
        "url": urls["debian"],
        "environments": ["debian", "small"],
    }
    current = {
        "type": "clickhouse",
        "url": urls["chdb"],
        "environments": ["chdb", "guarded"],
    }
    write_sinks({"house": house | login, "current": current})
    with Cluster(Path.cwd(), 3, "--sinks-file sinks.toml") as started:
        for environment in [*ENGINES, "small", "guarded"]:
            started.cli(f"env create {environment}")
        for environment in ["small", "guarded"]:
            started.run(
                f"retention put {environment} --ack applied --value",
                '{"events": 10000}',
            )
        started.metric("buy")
        yield started


def at(minutes):
    return (BEGAN + timedelta(minutes=minutes)).isoformat()


def both_backends(cluster, environment, key):
    wait_for_sinks(cluster, environment)
    line = f"experiment results {key} --env {environment} --backend"
    local, house = (cluster.json(f"{line} {one}") for one in ["local", "clickhouse"])
    assert house["outcomes"] == local["outcomes"]
    assert house["verdict"] == local["verdict"]
    return [local, house]


def totals(variants, column):
    """For each variant, its subjects, and the sums of their values and squares."""
    metrics = [one["metrics"][column] for one in variants]
    return [
        pytest.approx((variant["subjects"], metric["sum"], metric["sum_squares"]))
        for variant, metric in zip(variants, metrics, strict=True)
    ]


def database(people, outcomes):
    connection = sqlite3.connect(":memory:")
    connection.execute("CREATE TABLE people (person, variant, minute)")
    connection.execute(
        "CREATE TABLE outcomes (person, event, minute, value, category, price REAL)"
    )
    connection.executemany("INSERT INTO people VALUES (?, ?, ?)", people)
    connection.executemany("INSERT INTO outcomes VALUES (?, ?, ?, ?, ?, ?)", outcomes)
    connection.execute("CREATE INDEX by_person ON outcomes (person)")
    return connection


def computed(connection, condition, needs_activation, window):
    """What `totals` should find, in the order of the variants' names."""
    since = "people.minute"
    if needs_activation:
        since = """(SELECT min(minute) FROM outcomes
            WHERE person = people.person AND event = 'start' AND minute >= people.minute)"""
    return connection.execute(f"""
        WITH counted AS (SELECT person, variant, {since} AS since FROM people),
        spent AS (
          SELECT variant, (SELECT total(value) FROM outcomes
            WHERE person = counted.person AND event = 'order' AND minute BETWEEN since AND since + {window}
              AND {condition}) AS amount
          FROM counted WHERE since IS NOT NULL)
        SELECT count(), sum(amount), sum(amount * amount) FROM spent GROUP BY variant ORDER BY variant
    """).fetchall()


def create_metrics(cluster, key, filters, window):
    for name, (conditions, _) in filters.items():
        metric = {
            "kind": "sum",
            "event": f"{key}.order",
            "window_seconds": 60 * window,
            "where": conditions,
        }
        cluster.run(f"metric put {key}.{name} --value", json.dumps(metric))
    return ",".join(f"{key}.{name}" for name in filters)


def as_events(key, people, outcomes, is_per_unit=False):
    """With `is_per_unit`, a person is a device, and every third outcome has the key of an account."""
    events = []
    for person, variant, minute in people:
        unit = {"unit": f"d{person}"} if is_per_unit else {}
        events.append(exposure(key, str(person), variant, at=at(minute), **unit))
    for number, (person, event, minute, value, category, price) in enumerate(outcomes):
        has_signed_in = is_per_unit and number % 3 == 0
        events.append(
            {
                "subject_key": f"account-{person % 50}"
                if has_signed_in
                else str(person),
                "metric": f"{key}.{event}",
                "value": value,
                "at": at(minute),
                "attributes": {
                    "category": category,
                    "price": price,
                    "device": f"d{person}",
                },
            }
        )
    return events


def assert_as_computed(found, connection, filters, window):
    for results in found:
        for column, (_, condition) in enumerate(filters.values()):
            activation = results.get("activation")
            expected = computed(connection, condition, activation is not None, window)
            assert totals(results["variants"], column) == expected
            if activation:
                expected = computed(connection, condition, False, window)
                assert totals(activation["variants"], column) == expected


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("is_per_unit", [False, True])
@pytest.mark.parametrize("has_activation", [False, True])
def test_sums_equal_those_of_sqlite(cluster, engine, is_per_unit, has_activation):
    key, dice = f"{engine}-{is_per_unit}-{has_activation}", random.Random(134)
    people = [(n, "ab"[n % 2], dice.randrange(600)) for n in range(400)]
    outcomes = [
        (
            dice.randrange(500),
            dice.choice(["start", "order", "order"]),
            dice.randrange(-100, 900),
            dice.randint(2, 99),
            dice.choice(["shoes", "shirts", "hats", ODD, None]),
            dice.choice([0.3, "0.30", 0.29, 2, "2.0", -1, None]),
        )
        for _ in range(3000)
    ]
    options = "--min-subjects 30"
    if is_per_unit:
        options += " --bucket-by device --per-unit"
    if has_activation:
        options += f" --activation {key}.start"
    else:
        outcomes = [one for one in outcomes if one[1] == "order"]
    start(
        cluster,
        engine,
        key,
        ["a", "b"],
        create_metrics(cluster, key, FILTERS, 200),
        options,
    )
    send(cluster, engine, key, as_events(key, people, outcomes, is_per_unit))
    found = both_backends(cluster, engine, key)
    assert_as_computed(found, database(people, outcomes), FILTERS, 200)


@pytest.mark.parametrize("engine", ENGINES)
def test_the_nsw_study(cluster, engine):
    """Earnings of 1978, among the people with earnings in 1975, and filtered by those of 1974."""
    if not os.environ.get("REFERENCE_DIR"):
        pytest.skip("REFERENCE_DIR names no folder of reference results")
    text = (Path(os.environ["REFERENCE_DIR"]) / "nsw.csv").read_text()
    people, outcomes = [], []
    for n, row in enumerate(csv.DictReader(text.splitlines())):
        people.append((n, "ab"[int(row["treat"])], 0))
        if float(row["re75"]) > 0:
            outcomes.append((n, "start", 1, 1, None, None))
        outcomes.append((n, "order", 2, float(row["re78"]), None, float(row["re74"])))
    low = [{"attribute": "price", "op": "lt", "values": [2500]}]
    filters = {"all": ([], "1"), "low": (low, "price < 2500")}
    key = f"nsw-{engine}"
    metrics = create_metrics(cluster, key, filters, 10)
    start(cluster, engine, key, ["a", "b"], metrics, f"--activation {key}.start")
    send(cluster, engine, key, as_events(key, people, outcomes))
    found = both_backends(cluster, engine, key)
    assert_as_computed(found, database(people, outcomes), filters, 10)


@pytest.mark.parametrize("engine", ENGINES)
def test_a_late_import_limits_the_subjects_in_both_backends(cluster, engine):
    key, now = f"late-{engine}", datetime.now(UTC)
    cluster.run(f"metric create {key} --kind conversion --window 4d")
    start(cluster, engine, key, ["a", "b"], key)
    events = []
    for n in range(2000):
        exposed = now - timedelta(days=14 * (1 - n / 2000))
        events.append(exposure(key, str(n), "ab"[n % 2], at=exposed.isoformat()))
        ordered = exposed + timedelta(hours=[72, 2][n % 2])
        if n // 2 % 10 < 3 and ordered < now - timedelta(days=6):
            events.append(
                {"subject_key": str(n), "metric": key, "at": ordered.isoformat()}
            )
    send(cluster, engine, key, events)
    for results in both_backends(cluster, engine, key):
        assert results["verdict"]["outcome"] == "inconclusive"
        assert 280 < results["variants"][0]["metrics"][0]["matured"] < 290


def evict(cluster, environment):
    filler = {"flag": "filler", "variant": "on", "subject_key": "s"}
    for part in range(4):
        send(cluster, environment, f"filler-{part}", [filler] * 4000)
        wait_for_sinks(cluster, environment)


def send_winner(cluster, environment, key, **more):
    events = []
    for n in range(1000):
        variant = ["off", "on"][n % 2]
        events.append(exposure(key, f"{key}-{n}", variant, **more))
        if n // 2 % 10 < [2, 5][n % 2]:
            events.append({"subject_key": f"{key}-{n}", "metric": "buy"})
    send(cluster, environment, key, events)
    wait_for_sinks(cluster, environment)


def test_only_a_loss_of_its_own_rows_takes_a_verdict_away(cluster, urls):
    def winner():
        return cluster.json("experiment results running --env small")["verdict"].get(
            "winner"
        )

    def delete(condition):
        count = f"SELECT count() FROM pennon_events WHERE {condition}"
        servers.sql(
            urls["debian"], f"ALTER TABLE pennon_events DELETE WHERE {condition}"
        )
        until(lambda: servers.sql(urls["debian"], count).strip() in ("0", ""))

    for key in ["finished", "running"]:
        start(cluster, "small", key, ["off", "on"], "buy")
        send_winner(cluster, "small", key)
    cluster.run("experiment stop finished --env small --late 0s")
    evict(cluster, "small")
    assert winner() == "on"
    delete("experiment = 'finished'")
    # Three audits would have sent rows again, and then found them lost.
    deadline = time.monotonic() + 40
    while time.monotonic() < deadline:
        assert winner() == "on"
        time.sleep(2)
    assert not statuses(cluster, "small")[0]["gap"]
    delete("experiment = 'running' AND subject_key = 'running-7'")
    assert winner() is None


def test_viewers_of_a_guard_add_no_statement(cluster):
    cluster.run("flag create guarded")
    ramp = {"steps": [50, 100], "every_seconds": 3600, "metric": "buy"}
    started = cluster.call("environments/guarded/flags/guarded:rollout", ramp)
    until(lambda: cluster.call("environments/guarded/experiments")["items"])
    send_winner(cluster, "guarded", f"rollout-{started['version']}", flag="guarded")
    evict(cluster, "guarded")

    def reading(node):
        path = f"/v1/pending-changes/{started['pending']}/guards"
        _, readings = cluster.request("GET", path, node=node)
        return readings["items"][0]["text"]

    def statements():
        return sum(
            sql.startswith(("SELECT arraySort", "SELECT division"))
            for sql in servers.STATEMENTS
        )

    # The watcher reads every 30 seconds. Its next reading is far off after this one.
    before = statements()
    until(lambda: statements() >= before + 2)
    until(lambda: "500 subjects" in reading(cluster.leader()))
    before = statements()
    assert len({reading(node) for node in cluster.seeds for _ in range(10)}) == 1
    assert statements() == before
