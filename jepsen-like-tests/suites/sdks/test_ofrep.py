"""The examples in docs/examples, with OpenFeature's own providers and three nodes."""

import os
import shutil
from pathlib import Path

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, ON, when
from rig.processes import ROOT, run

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


def test_the_php_example_sees_a_kill_switch_and_reports_an_exposure(
    tmp_path: Path,
) -> None:
    with Cluster(tmp_path, size=1) as node:
        variables = node.client_environ() | {"PENNON_URL": node.urls[0]}

        def output() -> str:
            result = run("php", ROOT / "docs/examples/php/shop.php", env=variables)
            assert result.stderr == ""
            return str(result.stdout)

        node.flag(FLAG, when("country", "in", "DE"))
        assert output() == "true TARGETING_MATCH\n"
        node.flag(FLAG, OFF, off_variant="on")
        assert output() == "true DISABLED\n"
        assert node.events() == []

        weights = [{"variant": "on", "weight": 1}]
        serve = {"rollout": {"weights": weights, "experiment": {"key": "checkout"}}}
        rules = [{"when": [], "serve": serve}]
        node.flag(FLAG, ON | {"rules": rules})
        assert output() == "true SPLIT\n"
        (event,) = node.events()
        assert (event["subject_key"], event["experiment"]) == ("user-42", "checkout")
