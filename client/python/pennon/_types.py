"""The results of a client."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Literal, NamedTuple

# The types that `_subject.py` converts have no common base class.
SubjectKey = object
Attributes = object
OutcomeId = object
StalePolicy = Literal["serve-last-good", "return-default"]


class Details(NamedTuple):
    """An evaluation, and the snapshot that it was made on."""

    value: Any
    """None if the caller's default applies."""
    variant: str | None
    reason: str
    """Such as RULE_MATCH, DISABLED, FLAG_NOT_FOUND, NOT_READY or STALE."""
    enabled: bool
    """Whether the flag's policy is enabled. It says nothing about the value."""
    rule_id: str | None
    experiment: str | None
    detail: str | None
    bucket: int | None
    exposure_due: bool
    config_version: int
    """The version at which the flag, or anything it uses, last changed."""
    version: int | None
    fresh: bool
    """Whether the snapshot is proved to be within the staleness bound."""
    age: float | None
    """An upper bound on the snapshot's age in seconds; None if unknown."""
    metadata: Mapping[str, str | int | float | bool] = MappingProxyType({})
    """The flag's metadata."""


@dataclass(frozen=True)
class Change:
    """Flags that changed, directly or through a segment or prerequisite."""

    version: int
    flags: tuple[str, ...]


@dataclass(frozen=True)
class Status:
    """A client at one moment. The event counters cover exposures and outcomes."""

    version: int | None
    fresh: bool
    age: float | None
    endpoint: str
    connected: bool
    polling: bool
    acknowledged: int | None
    """The newest version in a receipt."""
    failures: int
    last_error: str | None
    """The last connection error, which may be long over."""
    last_http_status: int | None
    cache_warning: str | None
    events_recorded: int
    events_sent: int
    events_rejected: int
    events_dropped: int
    token_rejected: bool = False
    """Whether nodes currently respond with 401 or 403."""
