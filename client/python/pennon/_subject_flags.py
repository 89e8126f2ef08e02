"""Evaluation for one subject, at one version."""

from typing import Any

from . import _native
from ._flags import ANY, BOOLEAN_OR_FALSE, INTEGER, NUMBER, STRING, boolean_getter
from ._types import Attributes, Details, OutcomeId


class SubjectFlags:
    """A pin with a subject, for one request. `Client.for_subject` makes one.

    Its methods are those of the client, without the subject.
    """

    __slots__ = ("_native",)

    def __init__(self, native: _native.SubjectFlags) -> None:
        self._native = native

    def is_enabled(self, flag: str) -> bool:
        """Whether a boolean flag is true for the subject."""
        return self._native.value(flag, BOOLEAN_OR_FALSE) is True

    def get_bool(self, flag: str, *, default: bool) -> bool:
        value = self._native.value(flag, boolean_getter(default))
        return default if value is None else value

    def get_str(self, flag: str, *, default: str) -> str:
        value = self._native.value(flag, STRING)
        return default if value is None else value

    def get_int(self, flag: str, *, default: int) -> int:
        value = self._native.value(flag, INTEGER)
        return default if value is None else value

    def get_float(self, flag: str, *, default: float) -> float:
        value = self._native.value(flag, NUMBER)
        return default if value is None else float(value)

    def get_json(self, flag: str, *, default: Any) -> Any:
        """The value of a flag of any type. Objects and lists are fresh copies."""
        value = self._native.value(flag, ANY)
        return default if value is None else value

    def details(self, flag: str) -> Details:
        """The value with its variant, reason, version and freshness."""
        return Details(**self._native.details(flag, False))

    def all_flags(self) -> dict[str, Details]:
        """Every flag that is not archived. Records no exposures."""
        found = self._native.all_flags()
        return {flag: Details(**fields) for flag, fields in found.items()}

    def browser_flags(self, application: str | None = None) -> str:
        """What a browser token would get, as JSON that is safe inside a script element."""
        return self._native.browser_flags(application or None)

    def record_exposure(self, flag: str) -> Details:
        """As `details`, and records an exposure even if the flag asks for none."""
        return Details(**self._native.details(flag, True))

    def track(
        self,
        metric: str,
        value: float | None = None,
        attributes: Attributes = None,
        *,
        id: OutcomeId = None,
    ) -> None:
        """Queues an outcome of the subject.

        The attributes describe the outcome; the subject's own are not sent.
        """
        self._native.track(metric, value, attributes, id)

    @property
    def version(self) -> int | None:
        """The version of the snapshot; None if there was none yet."""
        return self._native.version()
