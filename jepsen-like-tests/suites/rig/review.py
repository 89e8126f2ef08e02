"""A live review that stays open, as in the console."""

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

from rig.cluster import Cluster
from rig.documents import Document


class Review:
    """Reviews changes in one environment. In a `with` block, a thread renews the lease."""

    def __init__(self, cluster: Cluster, *changes: Document) -> None:
        self.cluster = cluster
        self.changes = changes
        self.closed = threading.Event()

    def __enter__(self) -> Self:
        self.get()
        self.pool = ThreadPoolExecutor(1)
        self.renewals = self.pool.submit(self.renew)
        return self

    def __exit__(self, *_: object) -> None:
        self.closed.set()
        self.pool.shutdown()
        self.renewals.result()

    def renew(self) -> None:
        while not self.closed.wait(1):
            self.get()

    def get(self) -> Any:
        found = self.cluster.call("changes?dry_run=true&live=true", self.changes)
        (environment,) = found["live"]["environments"]
        return environment

    def lines(self, flag: str, bulk: bool = False) -> dict[str, Document]:
        """The flag's lines, by service."""
        return {
            line["service"]: line
            for one in self.get()["flags"]
            for line in one["services"]
            if one["flag"] == flag and line["bulk"] == bulk
        }

    def counted(self, flag: str) -> set[str]:
        """The services that have reported a read of the flag."""
        return {name for name, line in self.lines(flag).items() if line["reads"]}

    def not_covered(self, flag: str) -> dict[str, str]:
        """The services that cannot take part, each with its reason."""
        return {
            name: line["summary"].removeprefix("not covered: ")
            for name, line in self.lines(flag).items()
            if line["not_covered"]
        }
