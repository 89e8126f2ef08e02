"""OpenFeature's own Python provider against three real nodes."""

import pytest
from openfeature import api
from openfeature.contrib.provider.ofrep import OFREPProvider
from openfeature.evaluation_context import EvaluationContext
from rig.cluster import Cluster
from rig.documents import when
from rig.processes import until


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, size=3) as started:
        yield started


@pytest.fixture
def client(cluster):
    url = f"{cluster.url['n1']}/v1/environments/production"
    api.set_provider_and_wait(OFREPProvider(url))
    return api.get_client()


def test_a_kill_switch_stays_off_without_a_quorum(cluster, client):
    cluster.cli("flag create checkout --type boolean")
    cluster.cli("flag enable checkout -e production --ack applied")
    assert client.get_boolean_value("checkout", False)
    cluster.cli("flag disable checkout -e production --ack applied")
    details = client.get_boolean_details("checkout", True)
    assert (details.value, details.reason) == (False, "DISABLED")
    cluster.kill("n2", "n3")

    def reason():
        details = client.get_boolean_details("checkout", True)
        assert (details.value, details.error_code) == (False, None)
        return details.reason

    until(reason, "STALE")


def test_floats_and_nested_attributes(cluster, client):
    policy = when("org.plan", "in", "pro")
    cluster.flag("rate", policy, type="number", variants={"on": 0.5, "off": 0})
    for plan, expected in [("pro", 0.5), ("free", 0.0)]:
        context = EvaluationContext("user-1", {"org": {"plan": plan}})
        assert client.get_float_value("rate", 9.0, context) == expected
