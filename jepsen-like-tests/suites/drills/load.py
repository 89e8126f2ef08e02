"""Continuous writes and evaluations, a streaming client, and the checks on what they saw."""

import collections
import itertools
import json
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from rig.cluster import Cluster
from rig.processes import NETWORK_ERRORS, PENNON, until

NAMES = ["n1", "n2", "n3", "n4", "n5", "learner"]
SEEDS = NAMES[:3]
MIN_FREE = 8 << 20
ENV = "/v1/environments/production"


class Load:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # The version of each acknowledged write, by key.
        self.written: dict[str, int] = {}
        self.evaluations = 0
        # The writer holds this during a write; a drill takes it to pause writes.
        self.writing = threading.Lock()
        self.stopping = threading.Event()
        cluster.cli("flag create checkout")
        cluster.cli("flag rollout checkout on=100 --env production")
        cluster.cli("flag enable checkout --env production")
        cluster.cli("token create --kind admin")
        create = "token create --kind server --env production --ack applied"
        self.token = cluster.cli(create)
        self.watched = cluster.folder / "watch.log"
        with self.watched.open("w") as output:
            self.watch = subprocess.Popen(
                [PENNON, "watch", "--env", "production", "-o", "json"],
                cwd=cluster.folder,
                env=cluster.environ | {"PENNON_TOKEN": self.token},
                stdout=output,
            )
        self.pool = ThreadPoolExecutor()
        self.loops = [self.pool.submit(self.repeat, self.evaluate, 0.05)]

    def start_writes(self) -> None:
        until(lambda: "connected" in self.watched.read_text())
        self.loops.append(self.pool.submit(self.repeat, self.write, 0.1))

    def repeat(self, step: Callable[[list[str]], None], pause: float) -> None:
        """Each step starts at another node, whether or not that node is running."""
        for turn in itertools.count():
            if self.stopping.wait(pause):
                return
            first = turn % len(NAMES)
            step(NAMES[first:] + NAMES[:first])

    def fail_over(self, nodes: list[str], *request: Any) -> tuple[int, Any]:
        """Tries each node once. Returns the first response below 500, or status 0 and the errors."""
        errors: dict[str, Any] = {}
        for name in nodes:
            try:
                status, errors[name] = self.cluster.request(
                    *request, node=name, timeout=15
                )
            except NETWORK_ERRORS as error:
                errors[name] = error
                continue
            if status < 500:
                return status, errors[name]
        return 0, errors

    def evaluate(self, nodes: list[str]) -> None:
        status, body = self.fail_over(
            nodes,
            "POST",
            f"{ENV}/ofrep/v1/evaluate/flags/checkout",
            {"context": {"targetingKey": f"user-{self.evaluations}"}},
            {"Authorization": f"Bearer {self.token}"},
        )
        assert status == 200 and body["value"] is True, (nodes, status, body)
        self.evaluations += 1

    def write(self, nodes: list[str]) -> None:
        """Creates the next segment, or retries the last one. A retry that ran twice would get a 412."""
        key = f"write-{len(self.written)}"
        headers = {"If-None-Match": "*", "Idempotency-Key": key}
        with self.writing:
            status, body = self.fail_over(
                nodes, "PUT", f"{ENV}/segments/{key}", {"included": [key]}, headers
            )
            assert status in (0, 200), (nodes, status, body)
            if status:
                self.written[key] = body["version"]

    def advance(self) -> None:
        """Waits for more acknowledged writes and more evaluations."""
        writes, evaluations = len(self.written) + 5, self.evaluations + 5

        def has_advanced() -> tuple[bool, bool]:
            for loop in self.loops:
                if loop.done():
                    loop.result()
            return len(self.written) >= writes, self.evaluations >= evaluations

        until(has_advanced, (True, True))

    def stop(self) -> None:
        """Stops writes and evaluations, and raises the first failure of either."""
        self.stopping.set()
        for loop in self.loops:
            loop.result()

    def missing_on(self, name: str) -> set[tuple[str, int]]:
        """The acknowledged writes that a node's own state lacks."""
        missing, after = set(self.written.items()), ""
        # A page has at least one segment, and one write may be unacknowledged.
        for _ in range(len(missing) + 2):
            path = f"{ENV}/segments?consistency=stale{after}"
            status, page = self.cluster.request("GET", path, node=name)
            if status != 200:
                return missing
            missing -= {(item["key"], item["version"]) for item in page["items"]}
            if not page.get("next"):
                return missing
            after = f"&after={page['next']}"
        raise AssertionError(f"{name} lists more pages than there are segments")

    def not_watched_once(self) -> list[str]:
        lines = self.watched.read_text().split("\n")[:-1]
        seen = collections.Counter(json.loads(line).get("key") for line in lines)
        return [key for key in self.written if seen[key] != 1]

    def verify(self) -> None:
        """Every running node has every acknowledged write, and the stream delivered each once."""
        self.stop()
        until(lambda: [n for n in self.cluster.running if self.missing_on(n)], [])
        until(self.not_watched_once, [])
        print(f"{len(self.written)} writes, {self.evaluations} evaluations", end=" ")

    def close(self) -> None:
        self.watch.kill()
        self.watch.wait()
        self.pool.shutdown(wait=False)
        self.stop()
