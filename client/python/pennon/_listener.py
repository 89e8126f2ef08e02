"""Receives events from the client's callback thread: logs errors, calls subscribers."""

import logging
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from ._types import Change, Status

T = TypeVar("T")
logger = logging.getLogger("pennon")


class Subscribers(Generic[T]):
    def __init__(self) -> None:
        self._callbacks: dict[object, Callable[[T], object]] = {}

    def add(self, callback: Callable[[T], object]) -> Callable[[], None]:
        token = object()
        self._callbacks[token] = callback

        def unsubscribe() -> None:
            self._callbacks.pop(token, None)

        return unsubscribe

    def call(self, event: T) -> None:
        for callback in list(self._callbacks.values()):
            try:
                callback(event)
            except Exception:
                logger.exception("a callback raised an exception")


class Listener:
    def __init__(self) -> None:
        self.changes: Subscribers[Change] = Subscribers()
        self.freshness: Subscribers[bool] = Subscribers()
        self._fresh = False
        self._failures = 0
        self._cache_warning: str | None = None
        self._logged: set[str | None] = set()

    def changed(self, version: int, flags: list[str]) -> None:
        self.changes.call(Change(version, tuple(flags)))

    def status_changed(self, fields: dict[str, Any]) -> None:
        status = Status(**fields)
        if status.connected or len(self._logged) > 256:
            self._logged.clear()
        # Each error is logged once per outage.
        if status.failures != self._failures and status.failures > 0:
            if status.last_error not in self._logged:
                logger.warning("reconnecting: %s", status.last_error)
            self._logged.add(status.last_error)
        # Processes that share a cache file leave the writing to one of them.
        warning = status.cache_warning
        if warning not in (None, self._cache_warning) and "in-use:" not in str(warning):
            logger.warning("the flag cache is not used: %s", warning)
        self._failures, self._cache_warning = status.failures, warning
        if status.fresh != self._fresh:
            self._fresh = status.fresh
            self.freshness.call(status.fresh)
