"""Creates a flag and reads a policy with a client from openapi-python-client."""

import sys

from pennon_api import AuthenticatedClient, models
from pennon_api.api.environments import put_environment
from pennon_api.api.evaluation import explain_flag, get_snapshot
from pennon_api.api.flags import put_flag
from pennon_api.api.policies import get_policy, put_policy

ENV, KEY = "python", "python/checkout"


def main(client: AuthenticatedClient) -> None:
    flag = models.FlagConfig(
        type_=models.FlagConfigType.BOOLEAN,
        variants=models.FlagConfigVariants.from_dict({"on": True, "off": False}),
        off_variant="off",
    )
    clause = models.Clause(attribute="country", op=models.ClauseOp.IN, values=["DE"])
    weights = [models.Weight("on", 1), models.Weight("off", 9)]
    policy = models.TargetingPolicy(
        enabled=True,
        rules=[models.Rule(when=[clause], serve=models.ServeVariant("on"))],
        default=models.ServeRollout(models.Rollout(weights=weights)),
    )
    environment = models.Environment()
    for written in (
        put_environment.sync(ENV, client=client, body=environment, if_none_match="*"),
        put_flag.sync(KEY, client=client, body=flag, if_none_match="*"),
        put_policy.sync(ENV, KEY, client=client, body=policy, if_none_match="*"),
    ):
        assert isinstance(written, models.Written), written

    read = get_policy.sync(ENV, KEY, client=client)
    assert isinstance(read, models.PolicyObject), read
    assert read.value == policy, read

    subject = models.EvaluationRequest(subject_key="ann")
    explained = explain_flag.sync(ENV, KEY, client=client, body=subject)
    assert isinstance(explained, models.Explanation), explained
    assert isinstance(explained.trace.steps[-1], models.DefaultStep), explained

    snapshot = get_snapshot.sync(ENV, client=client)
    assert isinstance(snapshot, models.ConfigSnapshot), snapshot
    assert isinstance(snapshot.states[0], models.FlagState), snapshot


if __name__ == "__main__":
    # Authentication is off, so the node ignores the token.
    main(AuthenticatedClient(base_url=sys.argv[1], token="unused"))
