"""A client for application tests. It evaluates real snapshots and connects to nothing."""

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from . import _native
from ._client import Client
from ._flags import Flags
from ._listener import Listener
from ._types import StalePolicy


class Exposure(NamedTuple):
    flag: str
    subject_key: str
    variant: str


class Outcome(NamedTuple):
    metric: str
    subject_key: str
    value: float | None


class Read(NamedTuple):
    flag: str
    subject_key: str
    attributes: dict[str, Any]
    """As rules see them. Nested ones have dotted names."""


class TestClient(Client):
    """A `Client` whose flags are set from code. Callbacks run before a setter returns.

    `snapshot_file` has flags and rules to start from, in any form that `bootstrap` takes.
    A flag that is set from code replaces the file's. An invalid file raises ValueError.
    """

    __test__ = False

    def __init__(
        self,
        flags: Mapping[str, Any] | None = None,
        *,
        snapshot_file: str | os.PathLike[str] | None = None,
        stale_policy: StalePolicy = "serve-last-good",
    ) -> None:
        file = None
        if snapshot_file is not None:
            file = (os.fspath(snapshot_file), Path(snapshot_file).read_bytes())
        self._test = _native.TestFlags(stale_policy, file)
        Flags.__init__(self, self._test.flags())
        self._environment = "test"
        self._endpoints = 1
        self._flushed_drops = 0
        self._listener = Listener()
        self._listener.status_changed(self._native.status())
        for flag, value in (flags or {}).items():
            self.set(flag, value)

    def set(
        self,
        flag: str,
        value: Any,
        *,
        subjects: Mapping[str, Any] | None = None,
        track: bool = False,
    ) -> None:
        """Replaces a flag. `subjects` gives other values by subject key, and with
        `track` evaluations record exposures. An invalid flag raises ValueError."""
        self._replace(flag, json.dumps([value, dict(subjects or {}), track]))

    def remove(self, flag: str) -> None:
        self._replace(flag, None)

    def set_stale(self, stale: bool) -> None:
        self._test.set_stale(stale)
        self._listener.status_changed(self._native.status())

    def flush(self, timeout: float = 5.0) -> int:
        super().flush(timeout)
        before, self._flushed_drops = self._flushed_drops, self.status().events_dropped
        return self._flushed_drops - before

    @property
    def exposures(self) -> list[Exposure]:
        return [Exposure(*event) for event in self._test.exposures()]

    @property
    def outcomes(self) -> list[Outcome]:
        return [Outcome(*event) for event in self._test.outcomes()]

    @property
    def outcome_attributes(self) -> list[dict[str, str]]:
        """The attributes of each of the outcomes, as text."""
        return self._test.outcome_attributes()

    @property
    def outcome_ids(self) -> list[str | None]:
        """The id that each of the outcomes was tracked with, as text."""
        return self._test.outcome_ids()

    @property
    def reads(self) -> list[Read]:
        """The latest 10,000 reads of single flags, oldest first."""
        return [Read(**fields) for fields in json.loads(self._test.reads())]

    def _replace(self, flag: str, definition: str | None) -> None:
        if change := self._test.replace(flag, definition):
            self._listener.changed(*change)
