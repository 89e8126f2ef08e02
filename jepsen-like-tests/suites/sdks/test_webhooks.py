"""Webhooks from real nodes to a receiver on loopback."""

import http.server
import json
import threading

import pytest
from rig.cluster import Cluster
from rig.processes import until


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        code = self.server.status
        self.server.requests.append((self.path, code, self.headers["webhook-id"], body))
        self.send_response_only(code)
        self.send_header("Location", "/elsewhere")
        self.end_headers()


class Receiver(http.server.ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests, self.status = [], 307
        self.url = f"http://127.0.0.1:{self.server_port}/hook"

    def delivered(self):
        bodies = {id: body for _, code, id, body in list(self.requests) if code == 200}
        return [body["text"] for body in bodies.values()]


@pytest.fixture
def receiver():
    with Receiver() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_webhooks_wait_through_an_outage_and_a_failover(tmp_path, receiver):
    requests = receiver.requests
    with Cluster(tmp_path, 3, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli(f"webhook create chat {receiver.url} --slack")
        for n in range(80):
            cluster.cli(f"flag create f{n} --reason <!channel>")
        until(lambda: requests)
        leader = cluster.leader()
        until(lambda: "307" in cluster.cli("webhook status chat", node=leader))
        cluster.kill(leader)
        receiver.status = 200
        until(lambda: len(receiver.delivered()) == 80)
    for n, text in enumerate(receiver.delivered()):
        assert text.endswith(f" created the flag f{n}: &lt;!channel&gt;")
    assert {path for path, *_ in requests} == {"/hook"}, "a redirect was followed"
    assert requests[0][2] == next(id for _, code, id, _ in requests if code == 200)


def test_every_override_sends_one_event(tmp_path, receiver):
    receiver.status = 200
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli("flag create f")
        cluster.cli('env put production --value {"require_approval":true}')
        cluster.cli(f"webhook create w {receiver.url} --events approval")
        cluster.cli("flag enable f -e production --override --reason direct")
        asked = cluster.json("flag rollout f -e production on=5 --request-approval")
        cluster.cli(f"approval approve {asked['pending']} --override --reason late")
        until(lambda: cluster.call("audit?kind=policy")["items"][1:])
        cluster.cli("segment add s -e production u --override --reason last")
        until(lambda: "last" in str(receiver.requests))
        lines = cluster.call("audit?kind=policy")["items"]
    events = [body for *_, body in receiver.requests]
    overrides = [
        one["data"]["detail"] for one in events if one["type"] == "approval.overridden"
    ]
    assert [detail.split()[0] for detail in overrides] == ["direct", "late", "last"]
    assert [line["is_override"] for line in lines] == [True, True]


def test_webhooks_cross_the_versions_that_a_recovery_skips(tmp_path, receiver):
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli(f"webhook create chat {receiver.url} --slack")
        cluster.cli("flag create before")
        cluster.kill("n1")
        (tmp_path / "n1").rename(tmp_path / "survivor")
        cluster.cli("recover --survivor survivor --data n1 --name n1")
        cluster.start("n1")
        cluster.wait_until_ready()
        cluster.cli("flag create after")
        receiver.status = 200
        until(lambda: len(receiver.delivered()) == 2)
    assert [text.split()[-1] for text in receiver.delivered()] == ["before", "after"]
