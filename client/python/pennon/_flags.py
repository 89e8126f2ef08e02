"""Evaluation, shared by clients and pinned snapshots."""

from typing import Any

from . import _native
from ._types import Attributes, Details, SubjectKey

# `Getter` in the Rust core. Plain integers, because an enum would slow down every read.
ANY, BOOLEAN, STRING, INTEGER, NUMBER, OBJECT = range(6)
# Boolean getters that tell the counts their default.
BOOLEAN_OR_FALSE, BOOLEAN_OR_TRUE = 6, 7


def boolean_getter(default: object) -> int:
    if default is True:
        return BOOLEAN_OR_TRUE
    return BOOLEAN_OR_FALSE if default is False else BOOLEAN


class Flags:
    """Evaluates flags. No subject makes a method raise.

    No method does IO, and only the first call after a fork waits.
    A getter returns its default if the flag is missing, has another type, or must not
    be served while stale. The first two are logged once per flag, and are no exposure.
    """

    def __init__(self, native: _native.Flags) -> None:
        self._native = native

    def is_enabled(
        self, flag: str, subject_key: SubjectKey = "", attributes: Attributes = None
    ) -> bool:
        """Whether a boolean flag is true for the subject."""
        return (
            self._native.value(flag, subject_key, attributes, BOOLEAN_OR_FALSE) is True
        )

    def get_bool(
        self,
        flag: str,
        subject_key: SubjectKey = "",
        attributes: Attributes = None,
        *,
        default: bool,
    ) -> bool:
        # `boolean_getter`, without the cost of a call.
        if default is False:
            getter = BOOLEAN_OR_FALSE
        elif default is True:
            getter = BOOLEAN_OR_TRUE
        else:
            getter = BOOLEAN
        value = self._native.value(flag, subject_key, attributes, getter)
        return default if value is None else value

    def get_str(
        self,
        flag: str,
        subject_key: SubjectKey = "",
        attributes: Attributes = None,
        *,
        default: str,
    ) -> str:
        value = self._native.value(flag, subject_key, attributes, STRING)
        return default if value is None else value

    def get_int(
        self,
        flag: str,
        subject_key: SubjectKey = "",
        attributes: Attributes = None,
        *,
        default: int,
    ) -> int:
        value = self._native.value(flag, subject_key, attributes, INTEGER)
        return default if value is None else value

    def get_float(
        self,
        flag: str,
        subject_key: SubjectKey = "",
        attributes: Attributes = None,
        *,
        default: float,
    ) -> float:
        value = self._native.value(flag, subject_key, attributes, NUMBER)
        return default if value is None else float(value)

    def get_json(
        self,
        flag: str,
        subject_key: SubjectKey = "",
        attributes: Attributes = None,
        *,
        default: Any,
    ) -> Any:
        """The value of a flag of any type. Objects and lists are fresh copies."""
        value = self._native.value(flag, subject_key, attributes, ANY)
        return default if value is None else value

    def details(
        self, flag: str, subject_key: SubjectKey = "", attributes: Attributes = None
    ) -> Details:
        """The value with its variant, reason, version and freshness."""
        return Details(
            **self._native.details(flag, subject_key, attributes, ANY, False)
        )

    def all_flags(
        self, subject_key: SubjectKey = "", attributes: Attributes = None
    ) -> dict[str, Details]:
        """Every flag that is not archived, at one version. Records no exposures."""
        found = self._native.all_flags(subject_key, attributes)
        return {flag: Details(**fields) for flag, fields in found.items()}

    def browser_flags(
        self,
        subject_key: SubjectKey = "",
        attributes: Attributes = None,
        application: str | None = None,
    ) -> str:
        """What a browser token would get, as JSON that is safe inside a script element.

        `application` is that of the token. Server-only flags are left out; until a node
        has said which those are, the text is `null`. Records nothing.
        """
        return self._native.browser_flags(subject_key, attributes, application or None)

    def record_exposure(
        self, flag: str, subject_key: SubjectKey, attributes: Attributes = None
    ) -> Details:
        """As `details`, and records an exposure even if the flag asks for none."""
        return Details(**self._native.details(flag, subject_key, attributes, ANY, True))

    @property
    def version(self) -> int | None:
        """The version of the snapshot; None before the first one."""
        return self._native.version()
