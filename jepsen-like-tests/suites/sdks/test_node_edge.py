"""`pennon/edge` in workerd, the runtime of Cloudflare Workers, and in Node.js."""

import contextlib
import http.client
import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, put
from rig.processes import WORK, Server, free_addresses, run, until

TOOLS = WORK / "node_modules/.bin"


@contextlib.contextmanager
def worker(cluster: Cluster, *options: str) -> Iterator[Callable[[str], Any]]:
    """Bundles worker.mjs with these options for esbuild, and yields a function that requests a path."""
    folder = cluster.folder
    defines = {"PENNON_URL": cluster.urls[0], "TOKEN": cluster.token("server")}
    run(
        TOOLS / "esbuild",
        WORK / "sdks/worker.mjs",
        *("--bundle", "--format=esm", "--platform=neutral", "--outfile=worker.js"),
        *("--loader:.wasm=copy", "--asset-names=[name]", *options),
        *(f"--define:{name}={json.dumps(value)}" for name, value in defines.items()),
        cwd=folder,
    )
    assert (folder / "worker.js").stat().st_size < 200_000, "the module is embedded"
    [address] = free_addresses(1)
    # The worker has no Node.js compatibility, and can reach nothing but the node.
    (folder / "config.capnp").write_text(f"""
        using Workerd = import "/workerd/workerd.capnp";
        const config :Workerd.Config = (
          services = [
            (name = "main", worker = (
              modules = [(name = "worker.js", esModule = embed "worker.js"), (name = "pennon.wasm", wasm = embed "pennon.wasm")],
              compatibilityDate = "2025-05-05", globalOutbound = "node")),
            (name = "node", external = (address = "{cluster.apis["n1"]}", http = ())),
          ],
          sockets = [(name = "http", address = "{address}", http = (), service = "main")]);""")

    def get(path: str) -> Any:
        connection = http.client.HTTPConnection(address, timeout=90)
        with contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            assert response.status == 200, server.log.read_text()
            return json.load(response)

    # The script in .bin would leave the runtime running when it is killed.
    binary = run("node", "-p", "require('workerd').default", cwd=WORK).stdout.strip()
    with Server(folder / "workerd.log", binary, "serve", "config.capnp") as server:
        server.wait_for(address)
        yield get


@pytest.mark.core
def test_a_worker_follows_changes_and_sends_events(cluster: Cluster) -> None:
    cluster.write(put("environment", "production", {"staleness_bound_ms": 1000}))
    cluster.flag("a")
    cluster.flag("tracked", track=True)
    with worker(cluster, "--conditions=workerd,worker,browser") as get:
        until(lambda: get("/a/u").get("value"))
        subjects = {f"user-{n}" for n in range(40)}
        with ThreadPoolExecutor(8) as pool:
            found = pool.map(get, [f"/tracked/{subject}" for subject in subjects])
            assert all(one["value"] for one in found)
        until(lambda: {event["subject_key"] for event in cluster.events()}, subjects)

        cluster.flag("a", OFF)
        until(lambda: get("/a/u")["reason"], "DISABLED")
        cluster.kill("n1")
        until(lambda: not get("/a/u")["fresh"])
        cluster.start("n1")
        until(lambda: get("/a/u")["fresh"])


def test_a_worker_survives_a_cancelled_poll(cluster: Cluster) -> None:
    cluster.flag("a")
    with worker(cluster, "--conditions=workerd") as get:
        get("/abandon")
        until(lambda: get("/a/u")["fresh"])


def test_a_worker_runs_on_demand_and_is_no_laggard(cluster: Cluster) -> None:
    cluster.write(put("environment", "production", {"staleness_bound_ms": 300_000}))
    cluster.flag("a")
    with worker(cluster, "--conditions=workerd") as get:
        until(lambda: get("/a/u")["fresh"])
        delivery = cluster.write(put("policy", "a", OFF), ack="delivered")["delivery"]
    assert delivery["to_all"] and delivery["laggards"] == []
    assert delivery["settled_in_ms"] > 0
    [listed] = cluster.call("environments/production/clients")["others"]
    assert listed["state"] == "on-demand"


def test_the_application_can_pass_the_module(cluster: Cluster) -> None:
    cluster.flag("a")
    wasm = run("node", "-p", "require.resolve('pennon/pennon.wasm')", cwd=WORK).stdout
    (cluster.folder / "pennon.wasm").symlink_to(wasm.strip())
    banner = "import passed from './pennon.wasm'; globalThis.importedWasm = passed;"
    with worker(cluster, "--conditions=edge-light", f"--banner:js={banner}") as get:
        until(lambda: get("/a/u").get("value"))


@pytest.mark.core
def test_in_node(cluster: Cluster) -> None:
    cluster.write(put("environment", "production", {"staleness_bound_ms": 300_000}))
    cluster.flag("a")
    cluster.flag("tracked", track=True)
    environ = cluster.client_environ()
    run("node", WORK / "sdks/edge.test.mjs", env=environ, timeout=120)
