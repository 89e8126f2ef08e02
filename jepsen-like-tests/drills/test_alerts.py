"""A real Prometheus with the shipped rules watches a cluster under load. Run it with scripts/drills."""

import contextlib
import os
import shutil
import subprocess
import time

from cluster import MIN_FREE, SEEDS, until
from drill import Drill
from load import ENV
from monitoring import PANELS, ROOT, RULES, Prometheus, metrics_in


class AlertTest(Drill):
    def prepare_volumes(self):
        self.mount_error = None
        for name in SEEDS:
            volume = self.directory / name
            volume.mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", volume]
            done = subprocess.run(mount, capture_output=True, text=True, check=False)
            if done.returncode:
                self.mount_error = done.stderr
            else:
                self.addCleanup(subprocess.run, ["umount", volume], check=True)

    def test_alerts_fire_and_clear(self):
        self.prometheus = Prometheus(self.cluster)
        self.enterContext(contextlib.closing(self.prometheus))
        until(3, lambda: len(self.prometheus.query("pennon:in_quorum")))
        for scenario in [
            self.every_query_has_data,
            self.dead_voter,
            self.lost_quorum,
            self.full_disk,
            self.stalled_sink,
        ]:
            with self.subTest(scenario.__name__):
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
            for labels in self.prometheus.query(expression)
        }

    @contextlib.contextmanager
    def fires(self, **subjects):
        """Yields a function that waits for exactly these alerts, with no other pending. Then they must clear."""
        expected = {(name, subject, "firing") for name, subject in subjects.items()}
        until(set(), lambda: self.alerts("ALERTS"))
        started = time.monotonic()
        yield lambda: until(expected, lambda: self.alerts("ALERTS"))
        until(set(), lambda: self.alerts("ALERTS"))
        window = int((time.monotonic() - started) * 1000)
        fired = self.alerts(f'max_over_time(ALERTS{{alertstate="firing"}}[{window}ms])')
        self.assertEqual(fired, expected)
        self.load.advance()

    def followers(self):
        leader = self.cluster.leader()
        return [name for name in SEEDS if name != leader]

    def every_query_has_data(self):
        documents = [ROOT / "docs/monitoring.md", ROOT / "docs/runbook.md"]
        texts = [rule["expr"] for rule in RULES] + [d.read_text() for d in documents]
        # The documents name a histogram without the suffixes of its series.
        queries = {
            f"{name} or {name}_bucket" for name in metrics_in(" ".join(texts))
        } | {
            query.replace("$job", "pennon").replace("$__rate_interval", "1m")
            for queries in PANELS.values()
            for query in queries
        }
        until([], lambda: [q for q in queries if not self.prometheus.query(q)])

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
            self.assertNotIn("PENNON_REQUIRE_MOUNTS", os.environ, self.mount_error)
            self.skipTest(f"SKIPPED: a tmpfs cannot be mounted: {self.mount_error}")
        name = self.followers()[0]
        ballast = self.directory / name / "ballast"
        with self.fires(PennonDiskFull=f"{self.cluster.hosts[name]}:7400") as wait:
            size = shutil.disk_usage(ballast.parent).free - MIN_FREE // 2
            with ballast.open("wb") as file:
                os.posix_fallocate(file.fileno(), 0, size)
            wait()
            ballast.unlink()

    def stalled_sink(self):
        archive = self.directory / "archive"
        event = {"id": "order-1", "subject_key": "user-1", "metric": "orders"}
        self.cluster.pennon("metric create orders --kind count --ack applied")
        with self.fires(PennonSinkStalled="archive") as wait:
            # A file takes the place of the sink's directory.
            archive.touch(exist_ok=False)
            self.cluster.request("n1", "POST", f"{ENV}/events", {"events": [event]})
            wait()
            archive.unlink()
        self.assertIn("order-1", "".join(f.read_text() for f in archive.iterdir()))
