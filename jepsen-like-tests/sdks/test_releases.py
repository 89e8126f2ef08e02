"""Guarded rollouts and webhooks on three real nodes."""

import http.server
import json
import threading

import guarded_rollout
import pytest
from cluster import Cluster, until


@pytest.mark.parametrize("by_query", [False, True], ids=["metric", "prometheus"])
def test_the_faulty_variant_is_rolled_back_and_the_healthy_one_reaches_all(by_query):
    events = guarded_rollout.run(by_query)
    versions = [event["data"]["version"] for event in events]
    assert versions == sorted(versions)
    faulty, healthy = (
        [event for event in events if flag in event["data"]["summary"]]
        for flag in guarded_rollout.FAILURE_RATES
    )
    steps = [one["data"]["detail"] for one in healthy if one["type"] != "rollout.held"]
    assert steps == ["", "10%", "25%", "50%", "100%"]
    types = [event["type"] for event in faulty[-2:]]
    assert types == ["rollout.rolled_back", "rollout.receipt"]
    last = faulty[-1]["data"]
    assert last["evidence"]["summary"] and last["receipt"]["complete"]
    assert last["receipt"]["acknowledged"] == guarded_rollout.INSTANCES


def test_webhooks_wait_through_an_outage_and_a_failover_without_redirects(tmp_path):
    requests, status = [], [307]

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            code = status[0]
            requests.append((self.path, code, self.headers["webhook-id"], body))
            self.send_response_only(code)
            self.send_header("Location", "/elsewhere")
            self.end_headers()

    def delivered():
        bodies = {id: body for _, code, id, body in list(requests) if code == 200}
        return [body["text"] for body in bodies.values()]

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/hook"
        with Cluster(tmp_path, 3, ["--webhook-allow", url]) as cluster:
            cluster.cli(f"webhook create chat {url} --slack")
            for n in range(80):
                cluster.cli(f"flag create f{n} --reason <!channel>")
            until(lambda: requests)
            members = cluster.call("cluster")["members"]
            leader = next(one["name"] for one in members if one["role"] == "leader")
            address = cluster.urls[int(leader[1:])]
            until(lambda: "307" in cluster.cli(f"webhook status chat --url {address}"))
            cluster.kill(address)
            status[0] = 200
            until(lambda: len(delivered()) == 80)
        server.shutdown()
    for n, text in enumerate(delivered()):
        assert text.endswith(f" created the flag f{n}: &lt;!channel&gt;")
    assert {path for path, *_ in requests} == {"/hook"}
    assert requests[0][2] == next(id for _, code, id, _ in requests if code == 200)
