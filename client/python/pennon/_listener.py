"""Receives events from the client's callback thread: logs warnings, calls subscribers."""

import logging
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from . import _process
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
        self.statuses: Subscribers[Status] = Subscribers()
        self._fresh = False

    def changed(self, version: int, flags: list[str]) -> None:
        self.changes.call(Change(version, tuple(flags)))

    def status_changed(self, fields: dict[str, Any]) -> None:
        status = Status(**fields)
        self.statuses.call(status)
        if status.fresh != self._fresh:
            self._fresh = status.fresh
            self.freshness.call(status.fresh)

    def warn(self, message: str) -> None:
        logger.warning("%s", message)

    def restarted(self) -> None:
        _process.watch_sigterm()
