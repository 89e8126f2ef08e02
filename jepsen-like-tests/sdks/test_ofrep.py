"""The examples in docs/examples, with OpenFeature's own providers and three nodes."""

import os
import shutil
import subprocess

import pytest
from cluster import Cluster, free_addresses
from test_python import HERE, when

FLAG = "checkout.new-ui"
# To a browser, localhost is another site than the nodes' 127.0.0.1.
PORT = free_addresses(1)[0].split(":")[1]
ORIGIN = f"http://localhost:{PORT}"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("ofrep")
    with Cluster(folder, size=3, options=["--cors-origin", ORIGIN]) as cluster:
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
def test_an_example_sees_a_kill_switch(nodes, language, build, command):
    folder, variables = HERE / "examples" / language, environ(nodes, "server")
    subprocess.run(build.split(), cwd=folder, check=True)

    def output():
        return subprocess.check_output(
            command.split(), cwd=folder, env=variables, text=True, timeout=120
        )

    assert output() == "true TARGETING_MATCH\n"
    nodes.disable(FLAG)
    assert output() == "false DISABLED\n"


def test_a_page_on_another_origin_sees_a_kill_switch(nodes):
    nodes.metric("purchase")
    variables = environ(nodes, "browser") | {
        "CHROMIUM": os.environ.get("CHROMIUM") or shutil.which("chromium"),
        "PORT": PORT,
        "ADMIN_TOKEN": nodes.admin,
    }
    command = ["node", HERE / "browser.test.mjs"]
    subprocess.run(command, env=variables, check=True, timeout=180)
    assert [event["metric"] for event in nodes.events()] == ["purchase"]
