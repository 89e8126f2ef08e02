"""The examples without a client, through a relay that queues their reports."""

import json
import shutil
import urllib.error
import urllib.request

import pytest
from rig.documents import ON
from rig.processes import ROOT, WORK, run, until
from rig.relay import relay

FLAG = "checkout.new-ui"
EXPERIMENT = "environments/production/experiments/checkout"


@pytest.fixture
def sidecar(cluster):
    cluster.metric("purchase")
    cluster.flag(FLAG, ON)
    design = {"control": "off", "metrics": ["purchase"], "bucket_by": "device"}
    cluster.call(f"{EXPERIMENT}:start", {"flag": FLAG} | design)
    tokens = {kind: cluster.token(kind) for kind in ("server", "browser")}
    server, address = relay(cluster, "sidecar", cluster.token("relay"))
    with server:
        yield server, f"http://{address}", tokens


def command_of(example, folder):
    source = ROOT / "docs/examples" / example
    if example != "csharp":
        return [source.parent.name, source]
    run(ROOT / "scripts/install", "dotnet")
    dotnet = [
        "env",
        "DOTNET_CLI_TELEMETRY_OPTOUT=1",
        "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1",
        WORK / "dotnet/lib/dotnet/dotnet",
    ]
    project = shutil.copytree(source, folder / example)
    build = "build --source . --disable-build-servers -warnaserror -o out"
    run(*dotnet, *build.split(), cwd=project)
    return [*dotnet, project / "out/Shop.dll"]


@pytest.mark.parametrize("example", ["php/shop.php", "ruby/shop.rb", "csharp"])
def test_purchases_during_an_outage_count_afterwards(
    cluster, sidecar, tmp_path, example
):
    _, url, tokens = sidecar
    command = command_of(example, tmp_path)
    variables = cluster.client_environ() | {
        "PENNON_URL": url,
        "PENNON_TOKEN": tokens["server"],
    }
    with cluster.running["n1"].paused():
        pages = [run(*command, f"order-{n}", env=variables) for n in range(3)]
    cluster.kill("n1")
    pages += [run(*command, f"order-{n}", env=variables) for n in range(2, 6)]
    assert {page.stderr for page in pages} == {""}
    (value,) = {page.stdout.split()[0] for page in pages}
    cluster.start("n1")
    until(lambda: sum("metric" in event for event in cluster.events()), 6)
    groups = cluster.call(f"{EXPERIMENT}/results")["variants"]
    buyers = [one["variant"] for one in groups if one["metrics"][0]["sum"]]
    assert buyers == [{"true": "on", "false": "off"}[value]]


def test_only_servers_may_queue_and_every_rejection_is_reported(cluster, sidecar):
    server, url, tokens = sidecar

    def report(kind, prefer="respond-async", **event):
        body = {
            "context": {"targetingKey": "ada"},
            "events": [{"id": "e1", "metric": "purchase"} | event],
        }
        headers = {
            "Authorization": f"Bearer {tokens[kind]}",
            "Prefer": prefer,
            "Content-Type": "application/json",
        }
        request = urllib.request.Request(
            f"{url}/v1/environments/production/page-reports",
            json.dumps(body).encode(),
            headers,
        )
        try:
            with urllib.request.urlopen(request) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    assert report("browser")[0] == report("server", prefer="")[0] == 200
    assert report("server", id="e2", metric="typo") == (
        202,
        {"rejected": [], "queued": True},
    )
    until(lambda: "rejected a queued event" in server.log.read_text())
    cluster.kill("n1")
    assert len(report("server", id="not an id")[1]["rejected"]) == 1
    assert report("browser")[0] == 503
