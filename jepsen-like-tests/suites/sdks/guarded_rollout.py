"""A rollout that rolls itself back.

Usage: scripts/suite sdks --exec python -m sdks.guarded_rollout [--prometheus]

Three instances of a service take requests while two flags are rolled out, and the leader is
killed. The new variant of one flag fails six times as often; that of the other is healthy.
"""

import argparse
import collections
import contextlib
import http.server
import itertools
import random
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import pennon
from rig.cluster import Cluster
from rig.documents import BOOLEAN, put
from rig.processes import prometheus, until
from standardwebhooks import Webhook

INSTANCES = 3
FAILURE_RATES = {"faulty": 0.3, "healthy": 0.05}
USUAL_FAILURE_RATE = 0.05


class Service(http.server.ThreadingHTTPServer):
    """Takes requests, exposes their counts to Prometheus, and receives the webhook."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.counts: collections.Counter[str] = collections.Counter()
        self.events: dict[str, Any] = {}
        self.secret = ""
        self.stopped = threading.Event()

    def take_requests(self, clients: list[pennon.Client]) -> None:
        for n in itertools.count():
            client, user = clients[n % INSTANCES], f"user-{n}"
            for flag, rate in FAILURE_RATES.items():
                is_new = client.is_enabled(flag, user)
                ok = random.random() >= (rate if is_new else USUAL_FAILURE_RATE)
                if ok:
                    client.track(f"{flag}-ok", user)
                self.counts[f'requests{{flag="{flag}",new="{is_new}",ok="{ok}"}}'] += 1
            if n % 10 == 0 and self.stopped.wait(0.01):
                return


class Handler(http.server.BaseHTTPRequestHandler):
    server: Service

    def do_GET(self) -> None:
        counts = dict(self.server.counts)
        self.respond("".join(f"{name} {count}\n" for name, count in counts.items()))

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        headers = dict(self.headers.items())
        event = Webhook(until(lambda: self.server.secret)).verify(body, headers)
        # A failover can repeat an event.
        if self.server.events.setdefault(self.headers["webhook-id"], event) is event:
            data = event["data"]
            print(f"{event['type']:20} {data['summary']}: {data['detail']}", flush=True)
        self.respond("")

    def respond(self, text: str) -> None:
        self.send_response_only(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(text.encode())


def guard(flag: str, by_query: bool) -> str:
    if not by_query:
        return f"--guard {flag}-ok"
    series = f'requests{{flag="{flag}",new="True"'
    failed, served = f'sum({series},ok="False"}})', f"(sum({series}}})>200)"
    return f"--guard-query {failed}/{served} --guard-max 0.15"


def run(by_query: bool) -> list[Any]:
    """Returns the events that the webhook received, in order."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        service = stack.enter_context(Service())
        threading.Thread(target=service.serve_forever).start()
        stack.callback(service.shutdown)
        options = f"--webhook-allow {service.url}"
        if by_query:
            targets = [{"targets": [f"127.0.0.1:{service.server_port}"]}]
            job = {"job_name": "s", "scrape_interval": "1s", "static_configs": targets}
            url = stack.enter_context(prometheus(folder, {"scrape_configs": [job]}))
            options += f" --prometheus-url {url}"
        cluster = stack.enter_context(Cluster(folder, 3, options))
        service.secret = cluster.cli(f"webhook create w {service.url} --events rollout")
        for flag in FAILURE_RATES:
            cluster.write(put("flag", flag, BOOLEAN))
            cluster.metric(f"{flag}-ok")

        clients = []
        for _ in range(INSTANCES):
            clients.append(pennon.Client(cluster.urls, environment="production"))
            stack.callback(clients[-1].close)
        for flag in FAILURE_RATES:
            steps = "--steps 10,25,50,100 --every 5s"
            cluster.cli(
                f"rollout start {flag} -e production {steps} {guard(flag, by_query)}"
            )

        leader = cluster.leader()
        print(f"killing the leader, {leader}", flush=True)
        cluster.kill(leader)
        time.sleep(2)
        cluster.start(leader)
        # A receipt is complete only if every node answers.
        until(lambda: cluster.status().get("verdict"), "healthy")
        traffic = threading.Thread(target=service.take_requests, args=[clients])
        traffic.start()
        stack.callback(traffic.join)
        stack.callback(service.stopped.set)

        def outcomes() -> int:
            types = [event["type"] for event in list(service.events.values())]
            return types.count("rollout.receipt") + types.count("rollout.applied")

        until(lambda: outcomes() >= len(FAILURE_RATES))
        for flag in FAILURE_RATES:
            print(cluster.cli(f"rollout get {flag} -e production"), end="\n\n")
        return list(service.events.values())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--prometheus", action="store_true", help="guard with a query")
    run(parser.parse_args().prometheus)
