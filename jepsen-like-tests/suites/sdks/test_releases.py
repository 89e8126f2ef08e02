"""Guarded rollouts on three real nodes."""

import pytest
from sdks import guarded_rollout


@pytest.mark.parametrize("by_query", [False, True], ids=["metric", "prometheus"])
def test_the_faulty_variant_is_rolled_back_and_the_healthy_one_reaches_all(by_query):
    events = guarded_rollout.run(by_query)
    versions = [event["data"]["version"] for event in events]
    assert versions == sorted(versions)
    faulty, healthy = (
        [event for event in events if flag in event["data"]["summary"]]
        for flag in guarded_rollout.FAILURE_RATES
    )
    steps = [one["data"]["detail"] for one in healthy if one["type"] == "rollout.step"]
    assert steps == ["10%", "25%", "50%", "100%"]
    assert healthy[-1]["type"] == "rollout.applied"
    types = [event["type"] for event in faulty[-2:]]
    assert types == ["rollout.rolled_back", "rollout.receipt"]
    last = faulty[-1]["data"]
    assert last["evidence"]["summary"] and last["receipt"]["complete"]
    assert last["receipt"]["acknowledged"] == guarded_rollout.INSTANCES
