"""Process hooks: closes the open clients at exit, and tells them of forks."""

import atexit
import functools
import os
import signal
import sys
from contextlib import suppress
from typing import NoReturn

from . import _native

_open: set[_native.Flags] = set()


def register(client: _native.Flags) -> None:
    _open.add(client)
    _wrap_os_exit()
    watch_sigterm()


def unregister(client: _native.Flags) -> None:
    _open.discard(client)


@atexit.register
def _close_all() -> None:
    if signal.getsignal(signal.SIGTERM) is _terminate:
        # Undoes `limit_sigterm_delay`, whose alarm would cut the last upload short.
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, _terminate)
    for client in list(_open):
        client.close()


@functools.cache
def _wrap_os_exit() -> None:
    """Workers of multiprocessing, Celery and most forking servers end with `os._exit`.

    It skips atexit, and they have no other hook in common.
    """
    real_exit = os._exit

    @functools.wraps(real_exit)
    def close_and_exit(status: int) -> NoReturn:
        try:
            _close_all()
        finally:
            real_exit(status)

    close_and_exit.__module__ = "os"  # Where pickle looks for it.
    os._exit = close_and_exit


def watch_sigterm() -> None:
    """Closes the clients of a multiprocessing worker before SIGTERM ends it.

    `with Pool()` stops even idle workers with that signal.
    """
    if (
        os.name == "posix"
        and _is_multiprocessing_worker()
        and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    ):
        # Only the main thread can set a handler.
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, _terminate)
            _native.limit_sigterm_delay()


def _is_multiprocessing_worker() -> bool:
    module = sys.modules.get("multiprocessing")
    if module is None:
        return False
    # A spawned worker imports the main module before it knows its parent.
    is_starting = getattr(module.current_process(), "_inheriting", False)
    return is_starting or module.parent_process() is not None


def _terminate(*_: object) -> None:
    try:
        signal.alarm(0)  # Set by `limit_sigterm_delay`.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        _close_all()
    finally:
        os.kill(os.getpid(), signal.SIGTERM)


def _note_fork() -> None:
    # This runs before exec, or before a daemon closes its descriptors. It must start nothing.
    for client in _open:
        client.note_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_note_fork)
