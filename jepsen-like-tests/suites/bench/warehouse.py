"""Time and CPU of experiment results from ClickHouse: `scripts/bench warehouse --help`."""

import argparse
import contextlib
import os
import statistics
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

from bench.counts import cpu_seconds
from rig.cluster import Cluster
from rig.processes import PENNON, free_addresses, run
from sinks import servers
from sinks.events import exposure, send, start, wait_for_sinks, write_sinks

ENV = "production"
DAY_MS = 86_400_000
DAYS = 14
RESULTS = f"experiment results test --env {ENV} --backend clickhouse"


def start_engine(stack: contextlib.ExitStack, engine: str) -> tuple[str, int]:
    """Writes the sinks file. Returns the engine's URL and process id."""
    (address,) = free_addresses(1)
    port = int(address.split(":")[1])
    run(PENNON, "tls", "create", "127.0.0.1")
    Path("password").write_text(servers.PASSWORD)
    sink = {"type": "clickhouse", "user": "pennon", "password-file": "password"}
    if engine == "chdb":
        stack.enter_context(servers.chdb(port))
        sink["url"] = f"http://{address}"
        pid = os.getpid()
    else:
        server = stack.enter_context(servers.clickhouse(port))
        server.wait_for(address)
        sink |= {"url": f"https://{address}", "ca-file": "pennon-tls/ca.pem"}
        pid = server.process.pid
    write_sinks({"house": sink})
    return sink["url"], pid


def start_experiment(cluster: Cluster, since_ms: int, options: str) -> None:
    cluster.run("metric create buy --kind conversion --window 3d")
    cluster.run("metric create spend --kind sum --cap 80")
    cluster.run("metric create visits --kind count")
    start(cluster, ENV, "test", ["a", "b"], "buy,spend,visits", options)
    # A result also counts the rows of each day and name of which the node has delivered an event.
    times = (since_ms + day * DAY_MS for day in range(DAYS + 1))
    dates = (datetime.fromtimestamp(ms // 1000, UTC).isoformat() for ms in times)
    events = []
    for number, at in enumerate(dates):
        subject = f"s{number}"
        events.append(exposure("test", subject, "a", at=at))
        for name in ["buy", "spend", "visits"]:
            outcome = {"subject_key": subject, "metric": name, "value": 2, "at": at}
            events.append(outcome)
    send(cluster, ENV, "day", events)
    wait_for_sinks(cluster, ENV)


def fill(url: str, rows: int, since_ms: int, percent: int) -> None:
    """Half of the rows are exposures, one for each subject. The others are outcomes of random subjects within four days.

    The test has `percent` of the subjects, and another experiment has the rest.
    """
    subjects = rows // 2
    insert = "INSERT INTO pennon_events (environment, id, subject_key, time_ms, type"
    common = f"""'{ENV}', hex(intHash64(number)), concat('user-', toString(subject)),
        {since_ms} + intDiv(subject * {(DAYS - 4) * DAY_MS}, {subjects})"""
    for statement in [
        f"""{insert}, flag, experiment, version, variant, unit, attribute_names, attribute_values)
        SELECT {common}, 'exposure', if(intDiv(subject, 2) % 100 < {percent}, 'test', 'other') AS flag,
          flag AS experiment, 1000, ['a', 'b'][subject % 2 + 1],
          toString(subject % 100000), ['country'], [toString(intHash32(subject) % 10)]
        FROM (SELECT number, number AS subject FROM numbers({subjects}))""",
        f"""{insert}, metric, id_scope, value)
        SELECT {common} + intHash32(number) % {4 * DAY_MS}, 'outcome',
          ['buy', 'spend', 'visits'][number % 3 + 1] AS metric, metric AS scope, 1 + number % 100
        FROM (SELECT number, cityHash64(number) % {subjects} AS subject FROM numbers({subjects}))""",
        "OPTIMIZE TABLE pennon_events FINAL",
    ]:
        servers.sql(url, statement)


def measure(cluster: Cluster, pid: int, rounds: int) -> None:
    del cluster.environ["PENNON_TIMEOUT"]
    for _ in range(rounds):
        began, cpu = time.monotonic(), cpu_seconds(pid)
        progress = cluster.run(RESULTS).stderr.count("computing the results")
        print(
            f"fresh results: {time.monotonic() - began:.1f} s, {progress} lines of progress,",
            f"{cpu_seconds(pid) - cpu:.1f} CPU seconds of ClickHouse",
        )
    seconds = []
    for _ in range(5):
        began = time.monotonic()
        found = cluster.json(f"{RESULTS} --max-age 1h")
        seconds.append(time.monotonic() - began)
    assert not found["incomplete"], found["warnings"]
    print(f"with --max-age: {statistics.median(seconds):.3f} s")
    print(f"{sum(one['subjects'] for one in found['variants'])} subjects")
    peak_kib = Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]
    print(f"{int(peak_kib) >> 10} MiB at ClickHouse's peak")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=20_000_000)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument(
        "--percent", type=int, default=100, help="the share of the users in the test"
    )
    parser.add_argument(
        "--engine",
        choices=["server", "chdb"],
        default="server",
        help="the installed clickhouse-server, or a current engine in this process",
    )
    parser.add_argument(
        "--design", default="--breakdown country", help="options of `experiment start`"
    )
    options = parser.parse_args()
    since_ms = int(time.time()) * 1000 - DAYS * DAY_MS
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(contextlib.chdir(folder))
        url, pid = start_engine(stack, options.engine)
        cluster = stack.enter_context(Cluster(folder, 1, "--sinks-file sinks.toml"))
        start_experiment(cluster, since_ms, options.design)
        fill(url, options.rows, since_ms, options.percent)
        version = servers.sql(url, "SELECT version()").strip()
        print(f"{options.rows} rows in ClickHouse {version}")
        measure(cluster, pid, options.rounds)


if __name__ == "__main__":
    main()
