"""The default cluster, and the record of skipped tests."""

import os

import pytest
from rig.cluster import Cluster


@pytest.fixture
def cluster(tmp_path):
    """One node with the environment `production`."""
    with Cluster(tmp_path) as started:
        yield started


def pytest_terminal_summary(terminalreporter):
    """scripts/check repeats these lines at its end."""
    if path := os.environ.get("SKIPPED_FILE"):
        with open(path, "a") as file:
            for report in terminalreporter.stats.get("skipped", []):
                reason = report.longrepr[2].removeprefix("Skipped: ")
                file.write(f"{report.nodeid}: {reason}\n")
