"""The base of every drill: three voters under load."""

import contextlib
import tempfile
import time
import unittest
from pathlib import Path

from cluster import SEEDS, Cluster
from load import Load


class Drill(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(self.keep_logs)
        self.prepare_volumes()
        self.cluster = self.enterContext(contextlib.closing(Cluster(self.directory)))
        started = time.monotonic()
        self.cluster.start(*SEEDS)
        self.ids = self.cluster.settle(SEEDS)
        self.seconds_to_form = time.monotonic() - started
        self.load = self.enterContext(contextlib.closing(Load(self.cluster)))
        self.load.start_writes()
        self.load.advance()

    def prepare_volumes(self) -> None:
        """Runs before the nodes start."""

    def keep_logs(self) -> None:
        """Copies the logs to the current directory."""
        for log in self.directory.glob("*.log"):
            Path(f"{self._testMethodName}.{log.name}").write_bytes(log.read_bytes())
