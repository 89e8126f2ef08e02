"""The connected client and its life cycle."""

import codecs
import os
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Literal

from . import _native, _process
from ._flags import Flags
from ._listener import Listener
from ._subject_flags import SubjectFlags
from ._types import Attributes, Change, OutcomeId, StalePolicy, Status, SubjectKey

# How long a client that starts from a cache waits for a node, in seconds.
SETTLE_MAX = 1.0


class Client(Flags):
    """Streams a snapshot on a background thread, and evaluates on the calling thread.

    Create one per process and share it. It sends its remaining events at exit. In a
    forked process the first call reconnects, and waits up to `fork_timeout` for a node.
    Times are in seconds.

    The constructor waits up to `connect_timeout` for the first snapshot, and raises
    ConnectionError without one. With None it returns at once, and evaluations give
    their defaults until the snapshot arrives. Invalid options raise ValueError.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        environment: str,
        fallback_urls: str | Sequence[str] = (),
        token: str | None = None,
        token_file: str | os.PathLike[str] | None = None,
        application: str | None = None,
        client_id: str | None = None,
        service: str | None = None,
        service_version: str | None = None,
        host: str | None = None,
        on_demand: bool = False,
        live_review: bool = True,
        ca_file: str | os.PathLike[str] | None = None,
        proxy: str | None = None,
        cache_file: str | os.PathLike[str] | None = None,
        bootstrap: bytes | None = None,
        staleness_max: float | None = None,
        stale_policy: StalePolicy = "serve-last-good",
        polling: Literal["auto", "never", "only"] = "auto",
        exposures: Literal["automatic", "explicit", "off"] = "automatic",
        exposure_capacity: int | None = None,
        connect_timeout: float | None = 10.0,
        fork_timeout: float = 2.0,
    ) -> None:
        if token is not None and token_file is not None:
            raise ValueError("pass either token or token_file, not both")
        if token_file:
            # Kept for a forked process that can no longer read the file.
            token = _read_text(Path(token_file))
            if not os.path.isfile(token_file):
                token_file = None  # A pipe can be read only once.
        urls = _listed(urls)
        options: dict[str, object] = {
            "urls": urls,
            "fallback_urls": _listed(fallback_urls),
            "environment": environment,
            "token": token,
            "token_file": os.path.abspath(token_file) if token_file else None,
            "application": application,
            "client_id": client_id,
            "service": service or _default_service(),
            "service_version": service_version or None,
            "host": host,
            "on_demand": on_demand,
            "live_review": live_review,
            "ca": Path(ca_file).read_bytes() if ca_file else None,
            "ca_file": os.path.abspath(ca_file) if ca_file else None,
            "proxy": proxy,
            "cache_file": os.path.abspath(cache_file) if cache_file else None,
            "bootstrap": bootstrap,
            "staleness_max": staleness_max,
            "stale_policy": stale_policy,
            "polling": polling,
            "exposures": exposures,
            "exposure_capacity": exposure_capacity,
            "fork_timeout": fork_timeout,
        }
        self._environment = environment
        self._endpoints = len(urls)
        self._listener = Listener()
        super().__init__(_native.Flags(options, self._listener))
        _process.register(self._native)
        try:
            if connect_timeout is not None:
                self._connect(connect_timeout)
        except BaseException:
            self.close()
            raise

    @staticmethod
    def from_env(**options: Any) -> "Client":
        """Connects with the PENNON_* variables. Arguments take precedence."""
        names = {
            "urls": "PENNON_URL",
            "fallback_urls": "PENNON_FALLBACK_URL",
            "environment": "PENNON_ENV",
            "ca_file": "PENNON_CA_FILE",
            "proxy": "PENNON_PROXY",
        }
        for option, name in names.items():
            if value := os.environ.get(name, "").strip():
                options.setdefault(option, value)
            elif option in ("urls", "environment") and option not in options:
                raise ValueError(f"{name} is not set")
        if not options.keys() & {"token", "token_file"}:
            if token := os.environ.get("PENNON_TOKEN", "").strip():
                options["token"] = token
            elif path := os.environ.get("PENNON_TOKEN_FILE"):
                options["token_file"] = path
        on_demand = os.environ.get("PENNON_ON_DEMAND", "").strip().lower()
        options.setdefault("on_demand", on_demand in ("1", "true"))
        live_review = os.environ.get("PENNON_LIVE_REVIEW", "").strip().lower()
        options.setdefault("live_review", live_review not in ("0", "false"))
        return Client(**options)

    def _connect(self, timeout: float) -> None:
        def is_decided() -> bool:
            status = self.status()
            # One of several URLs could be wrong, so each gets a try.
            is_refused = status.last_http_status in (401, 403, 404)
            return status.version is not None or (
                is_refused and status.failures >= self._endpoints
            )

        _until(is_decided, timeout)
        if self.version is None:
            why = self.status().last_error or f"no response within {timeout} s"
            raise ConnectionError(f"cannot get flags from Pennon: {why}")
        if self._native.is_from_node():
            return
        _until(
            lambda: (status := self.status()).fresh or status.failures > 0,
            min(timeout, SETTLE_MAX),
        )

    def pin(self) -> Flags:
        """The current snapshot, so that one request sees one version.

        Past the staleness bound, a pin follows kill switches but no other change, and logs a warning.
        """
        return Flags(self._native.pin())

    def for_subject(
        self, subject_key: SubjectKey, attributes: Attributes = None
    ) -> SubjectFlags:
        """A pin with a subject, for one request.

        The subject is converted now, so later changes to `attributes` have no effect.
        """
        return SubjectFlags(self._native.for_subject(subject_key, attributes))

    def track(
        self,
        metric: str,
        subject_key: SubjectKey,
        value: float | None = None,
        attributes: Attributes = None,
        *,
        id: OutcomeId = None,
    ) -> None:
        """Queues an outcome for experiments. An invalid one counts as dropped.

        Of the attributes, only those that a metric's filter or an experiment's unit names are sent.
        With an `id`, such as an order's, it counts once, however many processes and pages track it.
        """
        self._native.track(metric, subject_key, value, attributes, id)

    def wait_for(self, version: int, timeout: float = 10.0) -> None:
        """Blocks until this version or a later one is applied, or raises TimeoutError."""
        if not _until(
            lambda: (v := self.version) is not None and v >= version, timeout
        ):
            raise TimeoutError(
                f"version {version} did not arrive within {timeout} s; "
                f"the client has {self.version}"
            )

    def wait_until_fresh(self, timeout: float = 10.0) -> None:
        """Blocks until the snapshot is fresh, or raises TimeoutError."""
        if not _until(lambda: self.status().fresh, timeout):
            why = self.status().last_error or "no response"
            raise TimeoutError(f"no fresh snapshot within {timeout} s: {why}")

    def on_change(self, callback: Callable[[Change], object]) -> Callable[[], None]:
        """Calls back on a background thread. Returns a function that unsubscribes."""
        return self._listener.changes.add(callback)

    def on_freshness(self, callback: Callable[[bool], object]) -> Callable[[], None]:
        """As `on_change`, when the snapshot becomes fresh (True) or stale (False)."""
        return self._listener.freshness.add(callback)

    def status(self) -> Status:
        return Status(**self._native.status())

    def flush(self, timeout: float = 5.0) -> int:
        """Blocks until the queued events are sent, or raises TimeoutError.

        Returns the number of events that were dropped or rejected since the last flush.
        With `on_demand` it also sends the evaluation counts; a failed report is no error.
        """
        return self._native.flush(timeout)

    def close(self) -> None:
        """Disconnects, writes the cache and sends the remaining events and counts.

        No callback begins after it, and it waits up to a second for one that is running.
        Evaluations go on with the last snapshot. The first stale one logs a warning.
        """
        self._native.close()
        _process.unregister(self._native)

    def __enter__(self) -> "Client":  # noqa: PYI034 (Self needs Python 3.11)
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _listed(urls: str | Sequence[str]) -> list[str]:
    return urls.split(",") if isinstance(urls, str) else list(urls)


def _default_service() -> str:
    if name := os.environ.get("OTEL_SERVICE_NAME", "").strip():
        return name
    program = Path(sys.argv[0] if sys.argv else "")
    name = program.parent.name if program.stem == "__main__" else program.stem
    # Without a script, the argument is empty or an option such as -c.
    is_usable = name and name.isprintable() and not name.startswith("-")
    return name if is_usable else "python"


def _read_text(path: Path) -> str:
    """Reads UTF-8, or UTF-16 if a byte order mark says so. The result has no mark."""
    data = path.read_bytes()
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    message = f"{path} has an invalid text encoding; save it as UTF-8"
    try:
        text = data.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError as error:
        raise ValueError(message) from error
    # A NUL means UTF-16 without a mark, UTF-32 or binary data.
    if "\0" in text:
        raise ValueError(message)
    return text


def _until(condition: Callable[[], bool], timeout: float) -> bool:
    """Sleeps in Python, where signals and gevent can interrupt."""
    deadline, pause = time.monotonic() + timeout, 0.0005
    while not condition():
        if time.monotonic() >= deadline or timeout <= 0:
            return False
        time.sleep(pause)
        # A test may have frozen the clock.
        timeout -= pause
        pause = min(pause * 2, 0.01)
    return True
