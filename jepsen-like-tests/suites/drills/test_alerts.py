"""A real Prometheus with the shipped rules watches a cluster under load."""

import contextlib
import os
import shutil
import signal
import time

import pytest
from drills.load import ENV, MIN_FREE, SEEDS
from drills.monitoring import PANELS, RULES, metrics_in, monitored, query
from rig.processes import ROOT, run, until


class TestAlerts:
    @pytest.fixture
    def folder(self, folder):
        """Gives each node a small volume, where this user may mount one."""
        self.mount_error = None
        with contextlib.ExitStack() as stack:
            for name in SEEDS:
                volume = folder / name
                volume.mkdir()
                mount = ["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", volume]
                done = run(*mount, codes=range(256))
                if done.returncode:
                    self.mount_error = done.stderr
                else:
                    stack.callback(run, "umount", volume)
            yield folder

    @pytest.fixture(autouse=True)
    def watch(self, cluster, load):
        self.cluster = cluster
        self.load = load
        with monitored(cluster) as self.prometheus:
            yield

    def test_alerts_fire_and_clear(self, subtests):
        until(lambda: len(query(self.prometheus, "pennon:in_quorum")), 3)
        for scenario in [
            self.every_query_has_data,
            self.dead_voter,
            self.lost_quorum,
            self.full_disk,
            self.stalled_sink,
            self.older_volume,
        ]:
            with subtests.test(scenario.__name__):
                scenario()
        self.load.verify()

    def alerts(self, expression):
        """Each alert as its name and the subject that it names, with its state."""
        return {
            (
                labels["alertname"],
                labels.get("member") or labels.get("sink") or labels.get("instance"),
                labels["alertstate"],
            )
            for labels in query(self.prometheus, expression)
        }

    @contextlib.contextmanager
    def fires(self, **subjects):
        """Yields a function that waits for exactly these alerts, with no other pending. Then they must clear."""
        expected = {(name, subject, "firing") for name, subject in subjects.items()}
        until(lambda: self.alerts("ALERTS"), set())
        started = time.monotonic()
        yield lambda: until(lambda: self.alerts("ALERTS"), expected)
        until(lambda: self.alerts("ALERTS"), set())
        window = int((time.monotonic() - started) * 1000)
        fired = self.alerts(f'max_over_time(ALERTS{{alertstate="firing"}}[{window}ms])')
        assert fired == expected
        self.load.advance()

    def followers(self):
        leader = self.cluster.leader()
        return [name for name in SEEDS if name != leader]

    def every_query_has_data(self):
        # No rollout runs here, so it sends nothing.
        self.cluster.cli("webhook create w https://hooks.invalid/ --events rollout")
        self.cluster.cli("backup flags.backup")
        documents = [ROOT / "docs/operations/monitoring.md", ROOT / "docs/runbook.md"]
        texts = [rule["expr"] for rule in RULES] + [d.read_text() for d in documents]
        # No relay runs here; test_relay.py checks its metric.
        names = metrics_in(" ".join(texts)) - {"pennon_relay_info"}
        # It has a series only for a broken workload. The CLI's tests read that through `doctor`.
        names.remove("pennon_workload_problem")
        # The documents name a histogram without the suffixes of its series.
        queries = {f"{name} or {name}_bucket" for name in names} | {
            expression.replace("$job", "pennon").replace("$__rate_interval", "1m")
            for queries in PANELS.values()
            for expression in queries
        }
        until(lambda: [q for q in queries if not query(self.prometheus, q)], [])
        for path in ["/metrics", "/v1/usage/metrics"]:
            _, page = self.cluster.request("GET", path)
            run("promtool", "check", "metrics", input=page)

    def dead_voter(self):
        name = self.followers()[0]
        alerts = {"PennonVoterUnreachable": name, "PennonNoFailureTolerance": None}
        with self.fires(**alerts) as wait:
            self.cluster.kill(name)
            wait()
            self.cluster.start(name)

    def lost_quorum(self):
        names = self.followers()
        with self.fires(PennonQuorumLost=None) as wait:
            self.cluster.kill(*names)
            wait()
            self.cluster.start(*names)

    def full_disk(self):
        if self.mount_error:
            assert "PENNON_REQUIRE_MOUNTS" not in os.environ, self.mount_error
            pytest.skip(f"a tmpfs cannot be mounted: {self.mount_error}")
        name = self.followers()[0]
        ballast = self.cluster.folder / name / "ballast"
        with self.fires(PennonDiskFull=self.cluster.apis[name]) as wait:
            size = shutil.disk_usage(ballast.parent).free - MIN_FREE // 2
            with ballast.open("wb") as file:
                os.posix_fallocate(file.fileno(), 0, size)
            wait()
            ballast.unlink()

    def stalled_sink(self):
        archive = self.cluster.folder / "archive"
        event = {"id": "order-1", "subject_key": "user-1", "metric": "orders"}
        self.cluster.cli("metric create orders --kind count --ack applied")
        with self.fires(PennonSinkStalled="archive") as wait:
            # A file takes the place of the sink's directory.
            archive.touch(exist_ok=False)
            self.cluster.request("POST", f"{ENV}/events", {"events": [event]})
            wait()
            archive.unlink()
        assert "order-1" in "".join(f.read_text() for f in archive.iterdir())

    def older_volume(self):
        name = self.followers()[0]
        data, copy = self.cluster.folder / name, self.cluster.folder / "copy"
        process = self.cluster.running[name].process
        process.send_signal(signal.SIGSTOP)
        shutil.copytree(data, copy)
        process.send_signal(signal.SIGCONT)
        self.load.advance()
        until(lambda: self.load.missing_on(name), set())
        self.cluster.kill(name)
        for path in data.iterdir():
            (shutil.rmtree if path.is_dir() else os.remove)(path)
        shutil.copytree(copy, data, dirs_exist_ok=True)
        self.cluster.start(name)
        until(lambda: self.alerts("ALERTS"), {("PennonLogReverted", None, "firing")})
        until(lambda: self.alerts("ALERTS"), set())
