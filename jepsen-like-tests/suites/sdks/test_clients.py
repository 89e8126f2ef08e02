"""What every client does with real nodes."""

import base64
import contextlib
import http.server
import json
import select
import shutil
import signal
import socket
import socketserver
import threading

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, ON, put
from rig.processes import free_addresses, until
from rig.relay import relay


@pytest.mark.core
def test_changes_arrive_and_are_acknowledged(cluster, connect):
    cluster.flag("a")
    client = connect(cluster.urls)
    assert client.is_enabled("a", "u")
    assert cluster.disable("a") == (1, 1)
    assert not client.is_enabled("a", "u")
    client.wait_for(cluster.flag("b"))
    assert client.is_enabled("b", "u")
    until(lambda: client.changed()[-2:] == ["a", "b"])
    with pytest.raises(OSError, match="did not arrive"):
        client.wait_for(10**6, 0)


@pytest.mark.core
def test_failover(tmp_path, connect):
    with Cluster(tmp_path, size=3) as cluster:
        cluster.flag("a")
        client = connect(cluster.urls)
        first = client.status()["endpoint"]
        cluster.kill(cluster.seeds[cluster.urls.index(first)])
        off = put("policy", "a", OFF)
        client.wait_for(until(lambda: cluster.write(off, ack="committed"))["version"])
        assert not client.is_enabled("a", "u")
        assert client.status()["endpoint"] != first


@pytest.mark.core
def test_a_relay_is_preferred_to_its_fallback(cluster, connect):
    cluster.flag("a")
    token = cluster.token("server")
    server, address = relay(cluster, "near", cluster.token("relay"))
    with server:
        near = f"http://{address}"
        client = connect([near], fallback_urls=cluster.urls, token=token)
        assert client.status()["endpoint"] == near
        assert cluster.disable("a") == (1, 1)
        assert not client.is_enabled("a", "u")
        server.kill()
        client.wait_for(cluster.flag("b"))
        assert client.status()["endpoint"] == cluster.urls[0]
        server.start()
        until(lambda: client.status()["endpoint"], near)
        client.wait_for(cluster.flag("c"))


@pytest.mark.parametrize("polling", ["auto", "only"])
def test_startup_beside_silent_nodes(tmp_path, connect, polling):
    with Cluster(tmp_path, size=3) as cluster:
        cluster.flag("a")
        silent = [cluster.running[name].process for name in ("n1", "n2")]
        for node in silent:
            node.send_signal(signal.SIGSTOP)
        client = connect(cluster.urls, polling=polling)
        assert client.is_enabled("a", "u")
        assert "too long" not in (client.status().get("last_error") or "")
        for node in silent:
            node.send_signal(signal.SIGCONT)
        # The resumed nodes read the cancelled probes, and must not expect receipts.
        until(lambda: cluster.disable("a") == ((1, 1) if polling == "auto" else (0, 0)))
        until(lambda: not client.is_enabled("a", "u"))


@pytest.mark.core
def test_an_outage_is_stale_and_a_restart_reads_the_cache(cluster, connect, tmp_path):
    cluster.write(put("environment", "production", {"staleness_bound_ms": 1000}))
    cluster.flag("a")
    cluster.flag("careful", on_stale="default")
    cache = str(tmp_path / "flags.cache")
    client = connect(cluster.urls, cache_file=cache)
    strict = connect(cluster.urls, stale_policy="return-default")
    cluster.kill("n1")
    until(lambda: not client.details("a", "u")["fresh"])
    until(lambda: strict.details("a", "u")["reason"] == "STALE")
    assert client.is_enabled("a", "u") and not client.is_enabled("careful", "u")
    client.close()

    client = connect(cluster.urls, cache_file=cache)
    assert client.is_enabled("a", "u") and not client.details("a", "u")["fresh"]
    cluster.start("n1")
    until(lambda: client.is_enabled("careful", "u"))


def test_a_damaged_cache_is_replaced_and_a_foreign_one_is_kept(
    cluster, connect, tmp_path
):
    cluster.write(put("environment", "staging", {}))
    cache = tmp_path / "flags.cache"
    cache.write_text("not a cache")
    connect(cluster.urls, cache_file=str(cache)).close()
    written = cache.read_bytes()
    assert written != b"not a cache"
    connect(cluster.urls, "staging", cache_file=str(cache)).close()
    assert cache.read_bytes() == written


def test_bootstrap(cluster, connect):
    cluster.flag("a")
    shipped = json.dumps(cluster.call("environments/production/snapshot")).encode()
    cluster.kill("n1")
    found = connect(cluster.urls, bootstrap=shipped).details("a", "u")
    assert (found["value"], found["fresh"]) == (True, False)


def test_polling(cluster, connect):
    cluster.flag("a")
    cluster.write(put("environment", "production", {"staleness_bound_ms": 1000}))
    client = connect(cluster.urls, polling="only")
    assert client.status()["polling"]
    version = cluster.flag("b")
    until(lambda: (client.status()["acknowledged"] or 0) >= version)
    assert client.is_enabled("b", "u")


@contextlib.contextmanager
def recording_proxy(address):
    """Passes connections on to a node. Yields its URL, and what clients have sent."""
    sent = bytearray()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            host, port = address.split(":")
            with socket.create_connection((host, int(port))) as node:
                peers = {self.request: node, node: self.request}
                while ready := select.select(list(peers), [], [], 30)[0]:
                    if not (data := ready[0].recv(65_536)):
                        return
                    if ready[0] is self.request:
                        sent.extend(data)
                    peers[ready[0]].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_address[1]}", sent
        server.shutdown()


@pytest.mark.core
def test_only_named_attributes_of_an_outcome_leave_the_client(cluster, connect):
    conditions = ["category in shoes", "quantity >= 2", "price < 10", "gift in true"]
    options = [part for condition in conditions for part in ["--where", condition]]
    cluster.run("metric create shoes --kind count --event order", *options)
    named = {"category": "shoes", "quantity": 2, "price": 9.5, "gift": True}
    others = {"email": "ada@example.com", "items": [1], "note": "x" * 5_000}
    with recording_proxy(cluster.urls[0].removeprefix("http://")) as (url, sent):
        client = connect([url])
        client.track("order", "ada", 19.0, named | others)
        client.track("order", "bob", None, others)
        client.flush()
        client.close()
    stored = {"category": "shoes", "quantity": "2", "price": "9.5", "gift": "true"}
    assert [one.get("attributes") for one in cluster.events()] == [stored, None]
    assert b"shoes" in sent
    assert b"email" not in sent


@pytest.mark.core
def test_events_and_usage_are_sent_once(cluster, connect):
    cluster.flag("tracked", track=True)
    cluster.flag("plain")
    cluster.metric("revenue")
    client = connect(cluster.urls)
    for key in ["ada", "ada", "bob"]:
        client.is_enabled("tracked", key)
        client.is_enabled("plain", key)
    client.flush()
    assert len(cluster.events()) == 2
    client.record_exposure("plain", "eve")
    client.track("revenue", "ada", 19.5)
    client.close()
    events = [
        (one.get("flag") or one["metric"], one["subject_key"], one.get("value"))
        for one in cluster.events()
    ]
    assert events == [
        ("tracked", "ada", None),
        ("tracked", "bob", None),
        ("plain", "eve", None),
        ("revenue", "ada", 19.5),
    ]
    usage = cluster.call("environments/production/usage")["items"]
    assert [flag["status"] for flag in usage] == ["used", "used"]


def test_the_experiment_of_a_prerequisite_is_sent_with_its_unit_and_breakdowns(
    cluster, connect
):
    rollout = {
        "bucket_by": "org",
        "weights": [{"variant": "on", "weight": 1}],
        "experiment": {"key": "x", "breakdowns": ["country", "seats", "beta"]},
    }
    policy = ON | {"rules": [{"when": [], "serve": {"rollout": rollout}}]}
    # A new cluster refuses breakdowns until it has raised its feature level.
    until(lambda: cluster.flag("base", policy))
    cluster.flag("top", ON | {"prerequisites": [{"flag": "base", "variants": ["on"]}]})
    client = connect(cluster.urls)
    attributes = {"country": "DE", "seats": 12, "beta": True, "email": "a@example.com"}
    for org in [7, "7", 2**63]:
        assert client.is_enabled("top", "ada", attributes | {"org": org})
    client.flush()
    sent = {"country": "DE", "seats": "12", "beta": "true"}
    events = [(one["flag"], one["unit"], one["attributes"]) for one in cluster.events()]
    assert events == [("base", "7", sent), ("base", str(2**63), sent)]


def test_connect_says_what_is_wrong(cluster, connect):
    token, browser = cluster.token("server"), cluster.token("browser")
    [url], [closed] = cluster.urls, free_addresses(1)
    for urls, options, kind, message in [
        ([url], {}, ConnectionError, "authentication required"),
        ([url], {"token": "wrong"}, ConnectionError, "invalid token"),
        ([url], {"token": browser}, ConnectionError, "needs a server or writer token"),
        ([f"{url}/x"], {"token": token}, ConnectionError, "404"),
        ([f"http://{closed}"], {"connect_timeout": 1}, ConnectionError, closed),
        ([url], {"token": "€", "connect_timeout": 1}, ConnectionError, "token|invalid"),
        ([closed], {}, ValueError, "does not start with http://"),
        ([], {}, ValueError, "no endpoint"),
        ([url], {"environment": "a b"}, ValueError, "environment"),
        ([url], {"token": "a\nb"}, ValueError, "token contains an invalid"),
        ([url], {"polling": "often"}, ValueError, "often"),
        ([url], {"proxy": "socks5://p"}, ValueError, "invalid proxy URL"),
        ([url], {"bootstrap": b"{}"}, ValueError, "invalid bootstrap"),
        ([url], {"staleness_max": -1}, ValueError, "negative"),
    ]:
        with pytest.raises(kind, match=message):
            connect(urls, **options)
    assert connect([url], token=f"{token}\n").status()["fresh"]


class Tunnel(http.server.BaseHTTPRequestHandler):
    """An HTTP proxy for one node."""

    def do_CONNECT(self):
        credentials = "Basic " + base64.b64encode(b"ada:p@ss").decode()
        if self.headers["Proxy-Authorization"] != credentials:
            return self.send_error(407)
        assert self.path == self.server.node
        host, port = self.path.split(":")
        with socket.create_connection((host, port)) as node:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {node: self.connection, self.connection: node}
            with contextlib.suppress(OSError):
                while ready := select.select(other, [], [], 60)[0]:
                    if not (data := ready[0].recv(65536)):
                        break
                    other[ready[0]].sendall(data)


def restart_with_certificate(cluster, folder):
    cluster.stop("n1")
    for name in ("node.pem", "node.key"):
        shutil.copy(folder / name, cluster.folder)
    cluster.tls.load_verify_locations(folder / "ca.pem")
    cluster.start("n1")


@pytest.mark.parametrize("ending", ["new CA", "old certificate"])
def test_the_ca_file_is_reread_after_a_failed_handshake(tmp_path, connect, ending):
    old, new, ca = tmp_path / "old", tmp_path / "new", tmp_path / "trusted.pem"
    with Cluster(tmp_path, tls=True) as cluster:
        old.mkdir()
        for name in ("ca.pem", "node.pem", "node.key"):
            shutil.copy(tmp_path / name, old)
        cluster.cli("tls create --dir new 127.0.0.1")
        shutil.copy(old / "ca.pem", ca)
        cluster.metric("purchase")
        client = connect(cluster.urls, ca_file=str(ca))
        ca.write_text("-----BEGIN CERTIFICATE-----\nMIIB")
        restart_with_certificate(cluster, new)
        until(lambda: "certificate" in str(client.status().get("last_error")))
        if ending == "new CA":
            shutil.copy(new / "ca.pem", ca)
        else:
            restart_with_certificate(cluster, old)
        until(lambda: cluster.flag("a"))
        until(lambda: client.is_enabled("a", "ada"), minutes=1)
        client.track("purchase", "ada")
        until(lambda: len(cluster.events()), 1)
        client.close()


def test_a_trusted_certificate_of_another_host_is_rejected(tmp_path, connect):
    with Cluster(tmp_path, tls=True) as cluster:
        cluster.stop("n1")
        cluster.apis["n1"] = cluster.apis["n1"].replace("127.0.0.1", "127.0.0.2")
        cluster.start("n1")
        cluster.running["n1"].wait_for(cluster.apis["n1"])
        urls, ca = [f"https://{cluster.apis['n1']}"], str(tmp_path / "ca.pem")
        with pytest.raises(ConnectionError, match="certificate"):
            connect(urls, ca_file=ca, connect_timeout=2)


@pytest.mark.parametrize("connect", ["node"], indirect=True)
def test_ca_text_takes_precedence_over_a_file(tmp_path, connect):
    with Cluster(tmp_path, tls=True) as cluster:
        connect(cluster.urls, ca=(tmp_path / "ca.pem").read_text(), ca_file="absent")


def test_tls_directly_and_through_a_proxy(tmp_path, connect):
    with (
        Cluster(tmp_path, tls=True) as cluster,
        http.server.ThreadingHTTPServer(("127.0.0.1", 0), Tunnel) as proxy,
    ):
        proxy.node = cluster.apis["n1"]
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        cluster.flag("a")
        ca, at = str(tmp_path / "ca.pem"), f"127.0.0.1:{proxy.server_port}"
        connect(cluster.urls, ca_file=ca)
        connect(cluster.urls, ca_file=ca, proxy=f"http://ada:p%40ss@{at}")
        assert cluster.disable("a") == (2, 2)
        with pytest.raises(ConnectionError, match="certificate"):
            connect(cluster.urls, connect_timeout=2)
        with pytest.raises(ConnectionError, match="proxy.*407"):
            connect(cluster.urls, ca_file=ca, proxy=f"http://{at}", connect_timeout=2)
        proxy.shutdown()
