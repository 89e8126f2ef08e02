"""An OpenFeature provider that evaluates locally. It needs `openfeature-sdk`."""

from collections.abc import Callable
from typing import Any

from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEventDetails
from openfeature.exception import ErrorCode, ProviderNotReadyError
from openfeature.flag_evaluation import FlagResolutionDetails, Reason
from openfeature.provider import AbstractProvider, Metadata
from openfeature.track import TrackingEventDetails

from ._client import Client
from ._types import Change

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


class PennonProvider(AbstractProvider):
    """Wraps a client, which stays open when the provider shuts down."""

    def __init__(self, client: Client) -> None:
        super().__init__()
        self._client = client
        self._subscriptions: list[Callable[[], None]] = []

    def get_metadata(self) -> Metadata:
        return Metadata(name="pennon")

    def initialize(self, evaluation_context: EvaluationContext) -> None:
        self.shutdown()
        self._subscriptions = [
            self._client.on_change(self._changed),
            self._client.on_freshness(self._freshness_changed),
        ]
        try:
            self._client.wait_for(0)
        except TimeoutError as error:
            raise ProviderNotReadyError(self._client.status().last_error) from error

    def shutdown(self) -> None:
        while self._subscriptions:
            self._subscriptions.pop()()

    def _changed(self, change: Change) -> None:
        details = ProviderEventDetails(flags_changed=list(change.flags))
        self.emit_provider_configuration_changed(details)

    def _freshness_changed(self, fresh: bool) -> None:
        emit = self.emit_provider_ready if fresh else self.emit_provider_stale
        emit(ProviderEventDetails())

    def track(
        self,
        tracking_event_name: str,
        evaluation_context: EvaluationContext | None = None,
        tracking_event_details: TrackingEventDetails | None = None,
    ) -> None:
        key = evaluation_context.targeting_key if evaluation_context else None
        value = tracking_event_details.value if tracking_event_details else None
        self._client.track(tracking_event_name, key or "", value)

    def _resolve(
        self,
        flag: str,
        default: Any,
        context: EvaluationContext | None,
        *types: type,
    ) -> FlagResolutionDetails[Any]:
        context = context or EvaluationContext()
        key = context.targeting_key or ""
        found = self._client.details(flag, key, context.attributes)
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
        metadata: dict[str, str | int | None] = {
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
        return self._resolve(flag_key, default_value, evaluation_context, bool)

    def resolve_string_details(
        self,
        flag_key: str,
        default_value: str,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[str]:
        return self._resolve(flag_key, default_value, evaluation_context, str)

    def resolve_integer_details(
        self,
        flag_key: str,
        default_value: int,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[int]:
        return self._resolve(flag_key, default_value, evaluation_context, int)

    def resolve_float_details(
        self,
        flag_key: str,
        default_value: float,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[float]:
        return self._resolve(flag_key, default_value, evaluation_context, int, float)

    def resolve_object_details(
        self,
        flag_key: str,
        default_value: Any,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[Any]:
        return self._resolve(flag_key, default_value, evaluation_context, dict, list)
