"""Faults in how a cluster is set up, under a real Prometheus with the shipped rules."""

import contextlib
from pathlib import Path

import pytest
from drills.monitoring import monitored, query
from rig.cluster import Cluster
from rig.processes import until


def faketime(file):
    """A wrapper for a node whose clock follows the offset in a file."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    variables = (
        f"FAKETIME_TIMESTAMP_FILE={file} FAKETIME_NO_CACHE=1 DONT_FAKE_MONOTONIC=1"
    )
    return f"env LD_PRELOAD={library} {variables}"


def fires(prometheus, name):
    return bool(query(prometheus, f'ALERTS{{alertname="{name}", alertstate="firing"}}'))


@pytest.fixture
def cluster(folder):
    with Cluster(folder, 3, tls=True) as started:
        started.settle(started.seeds)
        yield started


def test_doctor_and_an_alert_name_a_member_with_other_settings(cluster):
    assert "settings" not in cluster.cli("doctor")
    with monitored(cluster) as prometheus:
        cluster.stop("n2")
        cluster.start("n2", options="--webhook-allow https://hooks.invalid/")
        until(lambda: fires(prometheus, "PennonSettingsDiffer"), True)
        assert "--webhook-allow is missing on n1, n3, but set on n2" in cluster.cli(
            "doctor"
        )
        cluster.stop("n2")
        cluster.start("n2")
        until(lambda: fires(prometheus, "PennonSettingsDiffer"), False)


def test_backups_that_have_stopped_fire_an_alert_that_outlasts_a_restart(folder):
    offset = folder / "offset"
    offset.write_text("-2d")
    cluster = Cluster(folder, 1, tls=True)
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: cluster.kill(*cluster.running))
        cluster.start("n1", wrapper=faketime(offset))
        cluster.wait_until_ready()
        prometheus = stack.enter_context(monitored(cluster))
        cluster.cli("backup flags.backup --keep 1")
        until(lambda: fires(prometheus, "PennonBackupsStopped"), True)
        cluster.stop("n1")
        cluster.start("n1")
        until(
            lambda: bool(
                query(prometheus, "pennon_last_backup_timestamp_seconds == 0")
            ),
            True,
        )
        assert fires(prometheus, "PennonBackupsStopped")
        cluster.wait_until_ready()
        cluster.cli("backup flags.backup --keep 1")
        until(lambda: fires(prometheus, "PennonBackupsStopped"), False)
    assert len(list(folder.glob("flags-*.backup"))) == 1


def test_doctor_forgets_a_clock_that_was_corrected(cluster):
    offset = cluster.folder / "offset"
    offset.write_text("+0")
    cluster.stop("n3")
    cluster.start("n3", wrapper=faketime(offset))
    cluster.settle(cluster.seeds)
    for value, expected in [
        ("+1h", "the clock of n3 is"),
        ("+0", "node clocks are within"),
    ]:
        offset.write_text(value)
        until(lambda text=expected: text in cluster.cli("doctor", codes=[0, 7]), True)
