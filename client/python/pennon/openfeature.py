"""An OpenFeature provider that evaluates locally. It needs `openfeature-sdk`."""

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEvent, ProviderEventDetails
from openfeature.exception import ErrorCode, ProviderNotReadyError
from openfeature.flag_evaluation import FlagResolutionDetails, Reason
from openfeature.provider import AbstractProvider, Metadata
from openfeature.track import TrackingEventDetails

from ._client import Client
from ._flags import INTEGER, NUMBER, OBJECT, STRING, boolean_getter
from ._types import Change, Details, Status

REASONS = {
    "TARGET_MATCH": Reason.TARGETING_MATCH,
    "RULE_MATCH": Reason.TARGETING_MATCH,
    "SPLIT": Reason.SPLIT,
    "STATIC": Reason.STATIC,
    "DISABLED": Reason.DISABLED,
}
ERRORS = {
    "FLAG_NOT_FOUND": ErrorCode.FLAG_NOT_FOUND,
    "NOT_READY": ErrorCode.PROVIDER_NOT_READY,
}
NAME = "pennon"
# How long `initialize` waits for the first snapshot, in seconds.
INITIALIZE_TIMEOUT = 10.0
# The SDK reports READY some time after `initialize` returns, so any other state is
# repeated after these delays, in seconds.
REPEAT_DELAYS = (0.1, 2.0)


def _state_of(status: Status) -> ProviderEvent:
    if status.token_rejected or status.version is None:
        return ProviderEvent.PROVIDER_ERROR
    return (
        ProviderEvent.PROVIDER_READY if status.fresh else ProviderEvent.PROVIDER_STALE
    )


def _key_of(context: EvaluationContext | None) -> object:
    key = context.targeting_key if context else None
    return "" if key is None else key


class PennonProvider(AbstractProvider):
    """Wraps a client, which stays open when the provider shuts down."""

    def __init__(self, client: Client) -> None:
        super().__init__()
        self._client = client
        self._subscriptions: list[Callable[[], None]] = []
        # The last event that the SDK was given; None until `initialize` ends.
        self._state: ProviderEvent | None = None
        self._locks: dict[int, threading.RLock] = {}

    @property
    def _lock(self) -> "threading.RLock":
        """One per process, because a fork can copy a lock while another thread holds it."""
        return self._locks.setdefault(os.getpid(), threading.RLock())

    def get_metadata(self) -> Metadata:
        return Metadata(name=NAME)

    def initialize(self, evaluation_context: EvaluationContext) -> None:
        self._unsubscribe()
        self._subscriptions = [
            self._client.on_change(self._changed),
            self._client._listener.statuses.add(lambda _: self._update_state()),
        ]
        try:
            self._client._connect(INITIALIZE_TIMEOUT)
        except ConnectionError as error:
            self._state = ProviderEvent.PROVIDER_ERROR
            raise ProviderNotReadyError(str(error)) from error
        with self._lock:
            self._state = _state_of(self._client.status())
        if self._state != ProviderEvent.PROVIDER_READY:
            for delay in REPEAT_DELAYS:
                timer = threading.Timer(
                    delay, lambda: self._update_state(sdk_is_ready=True)
                )
                timer.daemon = True
                timer.start()
                self._subscriptions.append(timer.cancel)

    def shutdown(self) -> None:
        """Sends the waiting events. What is left is sent later, or logged at exit."""
        self._unsubscribe()
        with suppress(TimeoutError):
            self._client.flush()

    def _unsubscribe(self) -> None:
        self._state = None
        while self._subscriptions:
            self._subscriptions.pop()()

    def _changed(self, change: Change) -> None:
        details = ProviderEventDetails(flags_changed=list(change.flags))
        self.emit_provider_configuration_changed(details)

    def _update_state(self, *, sdk_is_ready: bool = False) -> None:
        with self._lock:
            if self._state is None:
                return
            before = ProviderEvent.PROVIDER_READY if sdk_is_ready else self._state
            status = self._client.status()
            self._state = _state_of(status)
            if self._state == before:
                return
            details = ProviderEventDetails(
                message=status.last_error or "no node has confirmed the snapshot"
            )
            if self._state == ProviderEvent.PROVIDER_READY:
                details.message = "the snapshot is fresh"
            elif self._state == ProviderEvent.PROVIDER_ERROR:
                details.error_code = ErrorCode.GENERAL
            self.emit(self._state, details)

    def track(
        self,
        tracking_event_name: str,
        evaluation_context: EvaluationContext | None = None,
        tracking_event_details: TrackingEventDetails | None = None,
    ) -> None:
        details = tracking_event_details or TrackingEventDetails()
        key = _key_of(evaluation_context)
        attributes = dict(details.attributes)
        outcome_id = attributes.pop("pennonId", None)
        self._client.track(
            tracking_event_name, key, details.value, attributes, id=outcome_id
        )

    def _resolve(
        self,
        flag: str,
        default: Any,
        context: EvaluationContext | None,
        getter: int,
        *types: type,
    ) -> FlagResolutionDetails[Any]:
        context = context or EvaluationContext()
        key, attributes = _key_of(context), context.attributes
        found = Details(
            **self._client._native.details(flag, key, attributes, getter, False)
        )
        error = ERRORS.get(found.reason)
        if found.value is not None and type(found.value) not in types:
            error = ErrorCode.TYPE_MISMATCH
        if error:
            return FlagResolutionDetails(
                default, error, f"flag {flag}: {error.value}", Reason.ERROR
            )
        value = found.value
        if float in types and value is not None:
            value = float(value)
        reason = REASONS.get(found.reason, Reason.DEFAULT)
        metadata: dict[str, str | int | float | None] = {
            **found.metadata,
            "version": str(found.config_version),
            "flagSetId": self._client._environment,
            "config_version": found.config_version,
            "experiment": found.experiment,
            "detail": found.detail,
        }
        return FlagResolutionDetails(
            default if value is None else value,
            reason=reason if found.fresh else Reason.STALE,
            variant=found.variant,
            flag_metadata={k: v for k, v in metadata.items() if v is not None},
        )

    def resolve_boolean_details(
        self,
        flag_key: str,
        default_value: bool,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[bool]:
        getter = boolean_getter(default_value)
        return self._resolve(flag_key, default_value, evaluation_context, getter, bool)

    def resolve_string_details(
        self,
        flag_key: str,
        default_value: str,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[str]:
        return self._resolve(flag_key, default_value, evaluation_context, STRING, str)

    def resolve_integer_details(
        self,
        flag_key: str,
        default_value: int,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[int]:
        return self._resolve(flag_key, default_value, evaluation_context, INTEGER, int)

    def resolve_float_details(
        self,
        flag_key: str,
        default_value: float,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[float]:
        return self._resolve(
            flag_key, default_value, evaluation_context, NUMBER, int, float
        )

    def resolve_object_details(
        self,
        flag_key: str,
        default_value: Any,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[Any]:
        return self._resolve(
            flag_key, default_value, evaluation_context, OBJECT, dict, list
        )
