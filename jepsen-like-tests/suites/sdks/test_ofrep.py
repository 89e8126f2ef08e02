"""The examples in docs/examples, with OpenFeature's own providers and three nodes."""

import os
import shutil

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, ON, when
from rig.processes import ROOT, WORK, run

FLAG = "checkout.new-ui"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("ofrep")
    with Cluster(folder, size=3) as cluster:
        yield cluster


def environ(nodes, kind):
    nodes.flag(FLAG, when("country", "in", "DE"))
    return os.environ | {
        "PENNON_URL": nodes.urls[1],
        "PENNON_ENV": "production",
        "PENNON_TOKEN": nodes.token(kind),
    }


@pytest.mark.parametrize(
    ("language", "build", "command"),
    [
        ("go", "go build -o shop .", "./shop"),
        (
            "java",
            "mvn -q -B dependency:copy-dependencies",
            "java -cp target/dependency/* Shop.java",
        ),
    ],
    ids=["go", "java"],
)
def test_an_example_sees_a_kill_switch(nodes, tmp_path, language, build, command):
    folder = shutil.copytree(ROOT / "docs/examples" / language, tmp_path / language)
    variables = environ(nodes, "server")
    run(*build.split(), cwd=folder)

    def output():
        return run(*command.split(), cwd=folder, env=variables, timeout=120).stdout

    assert output() == "true TARGETING_MATCH\n"
    nodes.disable(FLAG)
    # The Go provider discards the value of a DISABLED result, so it gets another reason.
    reason = "STATIC" if language == "go" else "DISABLED"
    assert output() == f"false {reason}\n"
    # The examples' default is false. Only another off value shows that the provider uses it.
    nodes.flag(FLAG, OFF, off_variant="on")
    assert output() == f"true {reason}\n"


JAVASCRIPT = """
import { OFREPProvider } from '@openfeature/ofrep-provider';
import { OpenFeature } from '@openfeature/server-sdk';
const { BASE_URL: baseUrl, PENNON_TOKEN: token } = process.env;
const headers = [['Authorization', `Bearer ${token}`]];
await OpenFeature.setProviderAndWait(new OFREPProvider({ baseUrl, headers }));
const context = { targetingKey: 'ada', country: 'DE' };
const found = await OpenFeature.getClient().getBooleanDetails('checkout.new-ui', false, context);
console.log(found.value, found.reason);
"""


@pytest.mark.core
@pytest.mark.parametrize("path", ["/v1/environments/production/", "/", ""])
def test_the_stock_javascript_provider_takes_the_url_of_the_console(cluster, path):
    """The first path is the console's. Providers for .NET and Ruby drop it."""
    cluster.flag(FLAG, when("country", "in", "DE"))
    variables = os.environ | {
        "BASE_URL": cluster.urls[0] + path,
        "PENNON_TOKEN": cluster.token("server"),
    }
    command = ["node", "--input-type=module", "--eval", JAVASCRIPT]
    assert run(*command, cwd=WORK, env=variables).stdout == "true TARGETING_MATCH\n"


def test_500_java_threads_get_the_off_value_over_tls(tmp_path):
    folder = shutil.copytree(ROOT / "docs/examples/java", tmp_path / "java")
    run("mvn", "-q", "-B", "dependency:copy-dependencies", cwd=folder)
    with Cluster(tmp_path, tls=True) as node:
        node.flag(FLAG, OFF)
        trust = "keytool -importcert -noprompt -file ../ca.pem -keystore trusted -storepass public"
        run(*trust.split(), cwd=folder)
        java = """java -cp target/dependency/*
            -Djavax.net.ssl.trustStore=trusted -Djavax.net.ssl.trustStorePassword=public"""
        program = WORK / "sdks/programs/Burst.java"
        done = run(*java.split(), program, cwd=folder, env=node.client_environ())
        assert done.stdout == "{false DISABLED=1500}\n"


@pytest.mark.core
@pytest.mark.parametrize("example", ["php/shop.php", "ruby/shop.rb"])
def test_an_example_without_a_client_runs_an_experiment(cluster, example):
    cluster.metric("purchase")
    variables = cluster.client_environ() | {"PENNON_TOKEN": cluster.token("server")}
    command = [example.split("/")[0], ROOT / "docs/examples" / example]

    def output(*order):
        result = run(*command, *order, env=variables)
        assert result.stderr == ""
        return result.stdout

    cluster.flag(FLAG, when("country", "in", "DE"))
    assert output() == "true TARGETING_MATCH\n"
    cluster.flag(FLAG, OFF, off_variant="on")
    assert output() == "true DISABLED\n"
    assert cluster.events() == []
    (usage,) = cluster.call("environments/production/usage")["items"]
    assert usage["status"] == "used"

    cluster.flag(FLAG, ON)
    path = "environments/production/experiments/checkout"
    design = {"control": "off", "metrics": ["purchase"], "bucket_by": "device"}
    cluster.call(f"{path}:start", {"flag": FLAG} | design)
    (shown,) = {output("order-1"), output("order-1")}
    variant = {"true SPLIT\n": "on", "false SPLIT\n": "off"}[shown]
    exposures = [event for event in cluster.events() if "flag" in event]
    assert {event.get("unit") for event in exposures} == {"device-7"}
    assert len(cluster.events()) == len(exposures) + 1
    groups = {
        one["variant"]: one for one in cluster.call(f"{path}/results")["variants"]
    }
    assert (groups[variant]["subjects"], groups[variant]["metrics"][0]["sum"]) == (1, 1)

    cluster.stop("n1")
    offline = run(*command, env=variables)
    assert offline.stdout == "false ERROR\n"
    assert "Pennon: " in offline.stderr
