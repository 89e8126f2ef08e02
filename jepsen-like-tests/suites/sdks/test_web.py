"""Web pages, what server clients give them, and every provider against OpenFeature's gherkin suite."""

import json
import os
import shutil
import subprocess
from contextlib import ExitStack

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, ON, put, when
from rig.processes import ROOT, WORK, free_addresses, run, until

GHERKIN = ROOT / "client/conformance/openfeature.json"


@pytest.fixture
def port():
    """The site's port. To a browser, localhost is another site than the nodes' 127.0.0.1."""
    return free_addresses(1)[0].split(":")[1]


def site_environ(cluster, port):
    cluster.metric("purchase")
    cluster.write(put("application", "blog", {"tags": ["blog"]}))
    return os.environ | {
        "NODE_URL": cluster.urls[0],
        "BROWSER_TOKEN": cluster.token("browser"),
        "OTHER_TOKEN": cluster.token("browser"),
        "BLOG_TOKEN": cluster.cli(
            "token create --kind browser -e production --app blog"
        ),
        "SERVER_TOKEN": cluster.token("server"),
        "ADMIN_TOKEN": cluster.environ["PENNON_TOKEN"],
        "CHROMIUM": os.environ.get("CHROMIUM") or shutil.which("chromium"),
        "PORT": port,
    }


def run_in_chromium(folder, port, script, names=".", **variables):
    """WEB_TESTS selects the script's tests by a pattern."""
    pattern = f"--test-name-pattern={os.environ.get('WEB_TESTS', names)}"
    command = ["node", "--test-reporter=tap", pattern, WORK / "sdks" / script]
    with Cluster(folder, options=f"--cors-origin http://localhost:{port}") as cluster:
        environ = site_environ(cluster, port) | variables
        report = run(*command, env=environ, timeout=900).stdout
    print(report)
    assert "# pass 0" not in report


def core_and_all(names):
    core = pytest.param(names, id="core", marks=pytest.mark.core)
    return pytest.mark.parametrize("names", [core, pytest.param(".", id="all")])


@core_and_all("kill switch|a disable during an outage")
def test_pages_in_chromium(tmp_path, port, names):
    (tmp_path / "tls").mkdir()
    with Cluster(tmp_path / "tls", tls=True) as encrypted:
        variables = {"TLS_URL": encrypted.urls[0], "GHERKIN": str(GHERKIN)}
        run_in_chromium(tmp_path, port, "browser.test.mjs", names, **variables)


@core_and_all("only for anonymous|before the provider is ready|React Native")
def test_logins_and_options(tmp_path, port, names):
    run_in_chromium(tmp_path, port, "provider.test.mjs", names)


def test_the_nextjs_example(tmp_path, port, monkeypatch):
    monkeypatch.setenv("NEXT_TELEMETRY_DISABLED", "1")
    app = shutil.copytree(ROOT / "docs/examples/web/nextjs", tmp_path / "shop")
    # The test decides when each slow query ends.
    (app / "app/cart.ts").write_text("""
        import { connection } from 'next/server';
        export async function loadCart() {
          await connection();
          return (await fetch(process.env.CART_URL!, { cache: 'no-store' })).text();
        }""")
    (package,) = (WORK / "packages").glob("pennon-*.tgz")
    run("npm", "install", "--ignore-scripts", "--no-audit", package, cwd=app)
    run("npm", "run", "build", cwd=app)
    run_in_chromium(tmp_path, port, "nextjs.test.mjs", APP=str(app))


def test_each_client_starts_with_pages_at_the_connection_limit(
    tmp_path, port, all_client_types
):
    options = f"--cors-origin http://localhost:{port} --max-connections 32"
    with Cluster(tmp_path, options=options) as cluster, ExitStack() as stack:
        environ = site_environ(cluster, port)
        command = ["node", WORK / "sdks/crowd.mjs"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        crowd = stack.enter_context(subprocess.Popen(command, env=environ, **pipes))

        def ask(step):
            print(step, file=crowd.stdin, flush=True)
            assert crowd.stdout.readline() == "done\n", step

        settings = {"environment": "production", "token": environ["SERVER_TOKEN"]}
        for client_type in all_client_types.values():
            ask("fill")
            client = client_type(cluster.urls, **settings)
            stack.callback(client.close)
            assert client.is_enabled("checkout.new-ui", "ada", {})
        ask("fill")
        assert cluster.disable("checkout.new-ui") == (5, 5)
        ask("seeKillSwitch")
        ask("streamAgain")


@pytest.mark.parametrize("polling", ["never", "only"])
def test_browser_flags_are_what_a_browser_token_gets(cluster, connect, polling):
    weights = [{"variant": variant, "weight": 1} for variant in ("on", "off")]
    split = {"rollout": {"weights": weights, "experiment": {"key": "test"}}}
    cluster.flag("split", ON | {"rules": [{"when": [], "serve": split}]}, tags=["shop"])
    cluster.flag("german", when("country", "in", "DE"), on_stale="default")
    cluster.flag("canary", when("$host", "exists"))
    cluster.flag("killed", OFF, tags=["shop"])
    cluster.flag("archived", OFF, archived=True)
    cluster.flag("secret", server_only=True, tags=["shop"])
    cluster.flag("none", type="string", variants={"on": None, "off": ""})
    cluster.flag("text", type="string", variants={"on": "</script>&\u2028", "off": ""})
    cluster.write(put("application", "shop", {"tags": ["shop"]}))
    tokens = {None: cluster.token("browser")}
    tokens["shop"] = cluster.cli("token create --kind browser -e production --app shop")
    client = connect(cluster.urls, token=cluster.token("server"), polling=polling)

    def bulk(application):
        path = "/v1/environments/production/ofrep/v1/evaluate/flags"
        body = {"context": {"targetingKey": "ada", "country": "DE"}}
        headers = {"Authorization": f"Bearer {tokens[application]}"}
        return cluster.request("POST", path, body, headers)[1]["flags"]

    def embedded(application):
        text = client.browser_flags("ada", {"country": "DE"}, application)
        assert not set(text) & set("<>&\u2028")
        assert json.loads(text)["subject_key"] == "ada"
        return json.loads(text)["flags"]

    assert [flag["key"] for flag in bulk("shop")] == ["killed", "split"]
    for application in tokens:
        until(lambda: embedded(application), bulk(application))  # noqa: B023
    assert embedded("unknown") == []
    cluster.flag("killed", OFF, server_only=True)
    until(lambda: embedded(None), bulk(None))
    client.flush()
    assert cluster.events() == []


def test_browser_flags_are_null_until_a_node_confirms_a_cache(cluster, connect):
    cluster.flag("a")
    options = {"cache_file": str(cluster.folder / "cache")}
    connect(cluster.urls, **options).close()
    cluster.stop("n1")
    client = connect(cluster.urls, **options)
    assert client.is_enabled("a", "ada")
    assert client.browser_flags("ada", {}, None) == "null"
    cluster.start("n1")
    until(lambda: '"key":"a"' in client.browser_flags("ada", {}, None))


def test_the_provider_passes_the_gherkin_scenarios(cluster, connect):
    kit = json.loads(GHERKIN.read_text())
    for key, flag in kit["flags"].items():
        cluster.flag(key, flag["policy"], **flag["config"])
    client = connect(cluster.urls)
    for case in kit["cases"]:
        arguments = [case[name] for name in ("type", "flag", "default", "context")]
        found = client.provider_details(*arguments)
        assert {name: found.get(name) for name in case["expect"]} == case["expect"], (
            case
        )


@pytest.mark.core
@pytest.mark.parametrize("polling", ["never", "only"])
def test_metadata_reaches_the_provider_and_no_page(cluster, connect, polling):
    cluster.flag("a", ON, server_only=False)
    client = connect(cluster.urls, polling=polling)
    entries = {"ticket": "PAY-42", "tier": 1, "share": 0.5, "beta": True}
    options = [f"--metadata={name}={json.dumps(entries[name])}" for name in entries]
    cluster.run("flag edit a", *options)

    def found():
        return client.provider_details("boolean", "a", False, {})["flag_metadata"]

    until(lambda: entries.items() <= found().items())
    assert found()["flagSetId"] == "production"
    assert '"key":"a"' in client.browser_flags("ada", {}, None)
    assert "PAY-42" not in client.browser_flags("ada", {}, None)
    cluster.run("flag edit a --metadata ticket=")
    until(lambda: "ticket" not in found())
