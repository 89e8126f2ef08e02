"""Webhooks from real nodes to a receiver on loopback."""

import http.server
import json
import re
import threading

import pytest
from rig.cluster import Cluster
from rig.processes import until
from standardwebhooks import Webhook, WebhookVerificationError


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        raw = self.rfile.read(int(self.headers["Content-Length"]))
        body = json.loads(raw)
        code = self.server.status
        if "poison" in str(body):
            code = self.server.poison_status
        self.server.signed = (raw, dict(self.headers))
        self.server.requests.append((self.path, code, self.headers["webhook-id"], body))
        self.send_response_only(code)
        self.send_header("Location", "/elsewhere")
        self.end_headers()


class Receiver(http.server.ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests, self.status = [], 307
        self.poison_status = 400
        self.url = f"http://127.0.0.1:{self.server_port}/hook"

    def delivered(self):
        bodies = {id: body for _, code, id, body in list(self.requests) if code == 200}
        # The last line of each has its version and time.
        return [body["text"].rsplit("\nVersion ", 1)[0] for body in bodies.values()]


@pytest.fixture
def receiver():
    with Receiver() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def queue_files(data):
    return str([path.read_bytes() for path in data.glob("webhooks/*.queue")])


def undelivered(cluster, node=None):
    items = cluster.json("webhook deliveries chat", node=node)["items"]
    return [(item["id"], item["state"]) for item in items]


def metrics(cluster, node):
    lines = cluster.request("GET", "/metrics", node=node)[1].splitlines()
    pattern = r'pennon_webhook_(\w+)\{webhook="chat"\} (.+)'
    found = filter(None, (re.fullmatch(pattern, line) for line in lines))
    return {match[1]: float(match[2]) for match in found}


def doctor(cluster, node):
    checks = cluster.json("doctor", node=node, codes=(0, 7))["checks"]
    return [one["state"] for one in checks if one["check"] == "webhooks"]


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
        cluster.cli(f"pending approve {asked['pending']} --override --reason late")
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
        until(lambda: "before" in queue_files(tmp_path / "n1"))
        cluster.kill("n1")
        (tmp_path / "n1").rename(tmp_path / "survivor")
        cluster.cli("recover --survivor survivor --data n1 --name n1")
        cluster.start("n1")
        cluster.wait_until_ready()
        cluster.cli("flag create after")
        receiver.status = 200
        until(lambda: len(receiver.delivered()) == 2)
    assert [text.split()[-1] for text in receiver.delivered()] == ["before", "after"]
    ids = {id for _, _, id, body in receiver.requests if "before" in body["text"]}
    assert len(ids) == 1, "the survivor's queue was not kept"


def test_a_rejected_event_blocks_nothing_and_survives_restarts(tmp_path, receiver):
    receiver.status = 200
    with Cluster(tmp_path, 3, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli(f"webhook create chat {receiver.url} --slack")
        cluster.cli("flag create poison")
        version = cluster.json("flag create later")["version"]
        until(receiver.delivered)
        kept = [(receiver.requests[0][2], "rejected")]
        for node in cluster.seeds:
            until(lambda node=node: undelivered(cluster, node), kept)
            assert doctor(cluster, node) == ["warning"]
            until(lambda node=node: metrics(cluster, node)["waiting_events"], 1)
            until(lambda node=node: "rejected" in queue_files(tmp_path / node))
        assert cluster.call("audit")["items"][0]["version"] == version

        leader = cluster.leader()
        cluster.kill(leader)
        until(lambda: cluster.call("flags"))
        assert undelivered(cluster) == kept
        cluster.kill(*cluster.running)
        cluster.start(*cluster.seeds)
        cluster.wait_until_ready()
        until(lambda: undelivered(cluster), kept)

        receiver.poison_status = 200
        follower = next(name for name in cluster.seeds if name != cluster.leader())
        cluster.cli("webhook redeliver chat", node=follower)
        until(lambda: len(receiver.delivered()), 2)
        until(lambda: doctor(cluster, follower), ["good"])
        cluster.run("webhook redeliver chat unknown", codes=(3,))
    assert [text.split()[-1] for text in receiver.delivered()] == ["later", "poison"]


def test_gone_disables_a_webhook_until_it_is_enabled(tmp_path, receiver):
    receiver.status = 410
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli(f"webhook create chat {receiver.url} --slack")
        cluster.cli("flag create first")
        cluster.cli("flag create second")
        until(lambda: len(undelivered(cluster)), 2)
        until(lambda: doctor(cluster, "n1"), ["bad"])
        assert (metrics(cluster, "n1")["disabled"], len(receiver.requests)) == (1, 1)
        assert "410" in cluster.run("webhook test chat", codes=(7,)).stderr
        receiver.status = 200
        assert cluster.cli("webhook enable chat") == "enabled; sending 2 events"
        until(lambda: len(receiver.delivered()), 2)


def test_a_recreated_webhook_starts_with_an_empty_queue(tmp_path, receiver):
    receiver.status = 410
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli(f"webhook create chat {receiver.url} --slack")
        cluster.cli("flag create old")
        until(lambda: "old" in queue_files(tmp_path / "n1"))
        until(lambda: cluster.json("webhook status chat")["disabled"])
        cluster.call("changes", [{"op": "delete", "kind": "webhook", "key": "chat"}])
        receiver.status = 200
        cluster.cli(f"webhook create chat {receiver.url} --slack")
        cluster.cli("flag create new")
        until(receiver.delivered)
        until(lambda: "flag old" not in queue_files(tmp_path / "n1"))
    assert [text.split()[-1] for text in receiver.delivered()] == ["new"]


def test_narrowing_a_webhook_also_narrows_its_queue(tmp_path, receiver):
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli("env create staging")
        cluster.cli("flag create f")
        cluster.cli(f"webhook create chat {receiver.url}")
        cluster.cli("flag enable f -e production")
        cluster.cli("flag enable f -e staging")
        until(lambda: len(undelivered(cluster)), 2)
        value = cluster.call("webhooks/chat")["value"]
        value |= {"environments": ["staging"], "slack": True}
        cluster.cli("webhook put chat --force --value", json.dumps(value))
        until(lambda: len(undelivered(cluster)), 1)
        receiver.status = 200
        (text,) = until(receiver.delivered)
    assert text.splitlines()[0].endswith(" the policy f in staging (on)")


def test_a_chat_message_says_what_changed(tmp_path, receiver):
    receiver.status = 200
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli("env create test")
        cluster.cli("flag create f")
        cluster.cli("flag enable f -e production")
        cluster.cli(f"webhook create chat {receiver.url} --slack -e production")
        cluster.cli("flag rollout f on=25 -e production --reason", "A/B test won")
        (text,) = until(receiver.delivered)
    first, removed, added = text.splitlines()
    assert first.endswith(": A/B test won")
    assert removed == "- Default: serve true" and "25% true" in added


@pytest.mark.parametrize("limit", [{"per_object": 1}, {"total": 4}])
def test_changes_that_the_history_loses_are_reported(tmp_path, receiver, limit):
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.cli(f"webhook create chat {receiver.url} --slack")
        cluster.cli("setting put history --force --value", json.dumps(limit))
        for _ in range(5):
            cluster.flag("f")
        # A backup has no queue, so the new cluster has only the trimmed history.
        cluster.cli("backup copy")
        cluster.kill("n1")
        cluster.wipe("n1")
        receiver.status = 200
        cluster.cli("recover --backup copy --data n1 --name n1")
        cluster.start("n1")
        until(lambda: "the flag f" in str(receiver.delivered()))
        until(lambda: cluster.call("webhooks/chat/status")["waiting"], 0)
        assert metrics(cluster, "n1")["history_gaps"] == 1
        assert doctor(cluster, "n1") == ["bad"]
        cluster.cli("webhook discard chat")
        assert doctor(cluster, "n1") == ["good"]


def test_both_secrets_verify_during_a_rotation(tmp_path, receiver):
    def verifies(secret):
        cluster.cli("webhook test w")
        try:
            return Webhook(secret).verify(*receiver.signed)["type"] == "webhook.test"
        except WebhookVerificationError:
            return False

    receiver.status = 200
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        first = cluster.cli(f"webhook create w {receiver.url}")
        second = cluster.cli("webhook rotate-secret w")
        assert verifies(first) and verifies(second)

        writer = {"Authorization": f"Bearer {cluster.token('writer')}"}
        for path in ["audit?diff=lines", "webhooks/w", "webhooks/w/history"]:
            assert (first in str(cluster.call(path))) == (path == "webhooks/w")
            found = cluster.request("GET", f"/v1/{path}", headers=writer)
            assert "whsec_" not in str(found)
        assert "whsec_" not in cluster.cli("webhook list")
        cluster.cli("export --files exported")
        files = (tmp_path / "exported").rglob("*.*")
        assert "whsec_" not in str([path.read_text() for path in files])

        cluster.cli("backup copy")
        third = cluster.cli("webhook rotate-secret w --overlap 0s")
        cluster.cli("restore copy --yes")
        assert verifies(third) and not verifies(second)


def test_previews_hide_a_secret_and_can_still_be_saved(tmp_path, receiver):
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        secret = cluster.cli(f"webhook create w {receiver.url}")
        (listed,) = cluster.call("webhooks")["items"]
        draft = {"object": {"kind": "webhook", "key": "w"}, "base": listed["value"]}
        deletion = cluster.call("changes:preview", {"draft": draft})
        version = cluster.call("changes", deletion["changes"])["version"]
        undo = cluster.call("changes:preview", {"undo": {"version": version}})
        cluster.call("changes", undo["changes"])
        earlier = cluster.call(f"webhooks/w/history?at={listed['version']}")
        assert "whsec_" not in str([listed, deletion, undo, earlier])
        assert cluster.call("webhooks/w")["value"]["secret"] == secret


def test_token_changes_are_events_on_request(tmp_path, receiver):
    receiver.status = 200
    with Cluster(tmp_path, 1, f"--webhook-allow {receiver.url}") as cluster:
        cluster.token("server")
        cluster.cli(f"webhook create w {receiver.url} --events token -e production")
        *_, id, secret = cluster.token("server").split("_", 3)
        digest = cluster.call(f"tokens/{id}")["value"]["sha256"]
        cluster.cli(f"token revoke {id}")
        until(lambda: len(receiver.requests), 2)
    events = [body for *_, body in receiver.requests]
    assert [one["type"] for one in events] == ["token.created", "token.revoked"]
    assert {(one["data"]["token"], one["data"]["kind"]) for one in events} == {
        (id, "server")
    }
    assert secret not in str(events) and digest not in str(events)
