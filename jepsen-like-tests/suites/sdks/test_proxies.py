"""Kill switches through nginx and HAProxy with their defaults, and through one that acts as Envoy does."""

import contextlib
import http.client
import json
import time

import pytest
from openfeature.contrib.provider.ofrep import OFREPProvider
from rig.processes import Server, free_addresses, until
from rig.relay import relay

TEMPORARY = "".join(
    f"{kind}_temp_path .;"
    for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
)
# Envoy refuses an unknown upgrade with an empty 403, and ends each response after 15 seconds.
ENVOY = """
const http = require('node:http');
const [address, node] = process.argv.slice(1);
http.createServer((request, response) => {
  const { url, method, headers } = request;
  const upstream = http.request(`http://${node}${url}`, { method, headers }, (answer) => {
    answer.pipe(response.writeHead(answer.statusCode, { ...answer.headers, server: 'envoy' }));
  });
  const timer = setTimeout(() => response.destroy(), 15_000);
  response.on('close', () => {
    clearTimeout(timer);
    if (!response.writableFinished) upstream.destroy();
  });
  request.pipe(upstream.on('error', () => response.destroy()));
}).on('upgrade', (_, socket) => {
  socket.on('error', () => {}).end('HTTP/1.1 403 Forbidden\\r\\nserver: envoy\\r\\ncontent-length: 0\\r\\n\\r\\n');
}).listen(...address.split(':').reverse());
"""


@contextlib.contextmanager
def proxy(cluster, kind, settings=""):
    """Yields its address, and points the cluster's CLI and relays at it."""
    [address] = free_addresses(1)
    node = cluster.apis["n1"]
    (cluster.folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {TEMPORARY}
            server {{ listen {address}; location / {{ {settings} proxy_pass http://{node}; }} }}
        }}""")
    # The timeouts of Debian's haproxy.cfg.
    (cluster.folder / "haproxy.cfg").write_text(f"""
        listen pennon
            mode http
            timeout connect 5000
            timeout client 50000
            timeout server 50000
            bind {address}
            server n1 {node}\n""")
    command = {
        "nginx": ["nginx", "-p", cluster.folder, "-c", "nginx.conf", "-e", "stderr"],
        "haproxy": ["haproxy", "-f", "haproxy.cfg"],
        "envoy": ["node", "-e", ENVOY, address, node],
    }
    with Server(cluster.folder / "proxy.log", *command[kind]) as server:
        server.wait_for(address)
        cluster.environ["PENNON_URL"] = f"http://{address}"
        yield address


@pytest.mark.parametrize("kind", ["nginx", "haproxy", "envoy"])
def test_every_reader_gets_a_kill_switch(cluster, all_client_types, kind):
    cluster.flag("f")
    token = cluster.token("server")
    with contextlib.ExitStack() as stack:
        url = f"http://{stack.enter_context(proxy(cluster, kind))}"
        server, relayed = relay(cluster, "edge", cluster.token("relay"))
        stack.enter_context(server)
        routes = {name: (name, url) for name in all_client_types}
        routes["relay"] = ("golang", f"http://{relayed}")
        options = {"environment": "production", "token": token, "connect_timeout": 60}
        clients = {}
        for name, (language, target) in routes.items():
            clients[name] = all_client_types[language]([target], **options)
            stack.callback(clients[name].close)
            assert name != "python" or clients[name].status()["failures"] == 0
        provider = OFREPProvider(
            f"{url}/v1/environments/production/",
            headers_factory=lambda: {"Authorization": f"Bearer {token}"},
        )

        def enabled():
            names = [
                name for name, one in clients.items() if one.is_enabled("f", "u", {})
            ]
            return names + ["ofrep"] * provider.resolve_boolean_details("f", True).value

        assert enabled() == [*routes, "ofrep"]
        if kind == "envoy":
            until(lambda: clients["python"].status()["failures"] > 0, True)
        cluster.cli("flag disable f -e production")
        until(enabled, [])


def test_a_redirect_is_a_definite_error_that_names_its_target(cluster):
    cluster.flag("f")
    with proxy(cluster, "nginx", "return 308 https://flags.example.com$request_uri;"):
        for line in ("flag disable f -e production", "flag list", "doctor"):
            done = cluster.run(line, codes=(1, 5, 7))
            said = " ".join((done.stdout + done.stderr).split())
            assert "redirects to https://flags.example.com/" in said


def test_the_version_in_the_body_is_a_precondition_behind_gzip(cluster):
    cluster.flag("f")
    with proxy(cluster, "nginx", "gzip on; gzip_types application/json;") as address:
        connection = http.client.HTTPConnection(address)

        def send(method, body=None, **headers):
            headers |= {"Accept-Encoding": "gzip", "Content-Type": "application/json"}
            connection.request(method, "/v1/flags/f", body, headers)
            response = connection.getresponse()
            return response, response.read()

        stored = cluster.call("flags/f")
        value = json.dumps(stored["value"] | {"description": "new"})
        weak = send("GET")[0].getheader("ETag")
        assert b"body's version" in send("PUT", value, **{"If-Match": weak})[1]
        strong = {"If-Match": f'"{stored["version"]}"'}
        assert send("PUT", value, **strong)[0].status == 200
        connection.close()


def test_an_idle_connection_outlasts_the_limit_for_a_head(cluster):
    with contextlib.closing(cluster.connect()) as connection:
        for pause in (0, 12):
            time.sleep(pause)
            connection.request("GET", "/v1/flags")
            assert json.load(connection.getresponse())["items"] == []
