"""Continuous writes and evaluations, a streaming client, and the checks on what they saw."""

import collections
import itertools
import json
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster import NAMES, NETWORK_ERRORS, PENNON, Cluster, until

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
        cluster.pennon("env create production")
        cluster.pennon("flag create checkout")
        cluster.pennon("flag rollout checkout on=100 --env production")
        cluster.pennon("flag enable checkout --env production")
        cluster.pennon("token create --kind admin")
        create = "token create --kind server --env production --ack applied"
        self.token = cluster.pennon(create).stdout.strip()
        self.watched = cluster.directory / "watch.log"
        with self.watched.open("w") as output:
            self.watch = subprocess.Popen(
                [PENNON, "watch", "--env", "production", "-o", "json"],
                cwd=cluster.directory,
                env=cluster.environment | {"PENNON_TOKEN": self.token},
                stdout=output,
            )
        self.pool = ThreadPoolExecutor()
        self.loops = [self.pool.submit(self.repeat, self.evaluate, 0.05)]

    def start_writes(self) -> None:
        until(True, lambda: "connected" in self.watched.read_text())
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
                status, errors[name] = self.cluster.request(name, *request)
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

        until((True, True), has_advanced)

    def stop(self) -> None:
        """Stops writes and evaluations, and raises the first failure of either."""
        self.stopping.set()
        for loop in self.loops:
            loop.result()

    def missing_on(self, name: str) -> set[tuple[str, int]]:
        """The acknowledged writes that a node's own state lacks."""
        missing, after = set(self.written.items()), ""
        while True:
            path = f"{ENV}/segments?consistency=stale{after}"
            status, page = self.cluster.request(name, "GET", path)
            if status != 200:
                return missing
            missing -= {(item["key"], item["version"]) for item in page["items"]}
            if not page.get("next"):
                return missing
            after = f"&after={page['next']}"

    def not_watched_once(self) -> list[str]:
        lines = self.watched.read_text().split("\n")[:-1]
        seen = collections.Counter(json.loads(line).get("key") for line in lines)
        return [key for key in self.written if seen[key] != 1]

    def verify(self) -> None:
        """Every running node has every acknowledged write, and the stream delivered each once."""
        self.stop()
        until([], lambda: [n for n in self.cluster.running if self.missing_on(n)])
        until([], self.not_watched_once)
        print(f"{len(self.written)} writes, {self.evaluations} evaluations", end=" ")

    def close(self) -> None:
        self.watch.kill()
        self.watch.wait()
        self.pool.shutdown(wait=False)
        self.stop()
