"""One fault on one new cluster. This is the first process of its namespaces, so all others end with it."""

import json
import math
import os
import subprocess
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from traceback import print_exc
from typing import Any

from bench.gray import balancer, lan
from bench.gray.faults import ROWS, Scene
from bench.gray.lan import Host
from bench.gray.systems import FLAGS, SYSTEMS, System, urls

NEVER_SECONDS = 30
# Kill switches are sent for this long, with a pause after each.
WATCH_SECONDS = 15
PAUSE_SECONDS = 0.25


@dataclass
class Trial:
    row: str
    system: str
    faulty_first: bool
    sync_ms: int


@dataclass
class Result:
    """Times are in seconds, and infinite for never."""

    kill_switch: float
    last_client: float
    elections: int


class Client:
    """A streaming client that starts at `host`. It has all URLs, or that of a load balancer."""

    def __init__(self, system: System, host: Host, targets: list[str]) -> None:
        others = lan.addresses(one for one in system.hosts if one is not host)
        # A balancer takes the nodes in turn, and this rule would fail its health checks.
        if len(targets) > 1:
            lan.nft(
                f"add rule ip faults output ip daddr {others} tcp flags == syn reject with tcp reset"
            )
        self.process = subprocess.Popen(
            system.client_command(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.call("connect", targets, {"environment": "live"})
        has_first = self.await_off(FLAGS[0], time.monotonic()) < math.inf
        assert has_first and self.is_enabled(FLAGS[1]), (
            f"the client of {host.name} did not start"
        )
        lan.nft("flush chain ip faults output")
        # One thread, because flags reach a client in order.
        self.waits = ThreadPoolExecutor(1)

    def call(self, *request: Any) -> Any:
        assert self.process.stdin and self.process.stdout
        print(json.dumps(request), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def is_enabled(self, flag: str) -> bool:
        return bool(self.call("is_enabled", flag, "user", {})["result"])

    def await_off(self, flag: str, sent: float) -> float:
        """Returns the seconds from `sent` until the client has the kill switch."""
        while time.monotonic() < sent + NEVER_SECONDS:
            if not self.is_enabled(flag):
                return time.monotonic() - sent
            time.sleep(0.01)
        return math.inf


def disable(system: System, targets: list[str], flag: str, sent: float) -> float:
    """Repeats the command until it succeeds, and returns the seconds from `sent` until then."""
    command = system.disable_command(targets, flag)
    while (left := sent + NEVER_SECONDS - time.monotonic()) > 0:
        try:
            # With a pipe, the end of the process is noticed without polling.
            done = subprocess.run(
                command, stdout=subprocess.PIPE, timeout=left, check=False
            )
        except subprocess.TimeoutExpired:
            break
        if done.returncode == 0:
            return time.monotonic() - sent
    return math.inf


def note(text: str) -> None:
    """Adds to the trial's log, with the clock of the nodes' logs."""
    print(f"{datetime.now(UTC):%H:%M:%S.%f} {text}", flush=True)


def send_kill_switches(
    scene: Scene, order: list[str], clients: list[Client]
) -> tuple[float, float]:
    """Returns the longest time until one was acknowledged, and until a client had one.

    A single kill switch would not do: it can pass before the fault has its effect.
    """
    end = time.monotonic() + WATCH_SECONDS
    acknowledged: list[float] = []
    delivered: list[Future[float]] = []
    for flag in FLAGS[1:]:
        sent = time.monotonic()
        delivered += [one.waits.submit(one.await_off, flag, sent) for one in clients]
        acknowledged.append(disable(scene.system, order, flag, sent))
        note(f"{flag}: {acknowledged[-1]:.3f} s")
        is_loading = scene.load is not None and not scene.load.done()
        if math.isinf(acknowledged[-1]) or (time.monotonic() > end and not is_loading):
            break
        time.sleep(PAUSE_SECONDS)
    else:
        raise AssertionError("the flags ran out before the fault's writes were done")
    for wait in delivered:
        if math.isinf(wait.result()):
            return max(acknowledged), math.inf
    return max(acknowledged), max(wait.result() for wait in delivered)


def highest_term(system: System) -> int:
    with ThreadPoolExecutor(len(system.hosts)) as pool:
        terms = list(pool.map(system.term, system.hosts))
    note(f"terms: {terms}")
    return max(term for term in terms if term is not None)


def measure(trial: Trial, folder: Path) -> Result:
    row = ROWS[trial.row]
    hosts = lan.create(folder, row.voters)
    system = SYSTEMS[trial.system](folder, hosts)
    note("starting the nodes")
    for host in hosts:
        system.start(host)
    system.prepare()
    targets = [balancer.start(system)] if row.has_balancer else urls(hosts)
    assert disable(system, targets, FLAGS[0], time.monotonic()) < math.inf, (
        "a kill switch fails without a fault"
    )
    note("starting the clients")
    per_node = row.balanced_clients if row.has_balancer else 1
    clients = [Client(system, host, targets) for host in hosts * per_node]
    # etcd's clients connect to the endpoints that refused them.
    time.sleep(2)

    leader, term = system.leader()
    followers = [host for host in hosts if host is not leader]
    faulty = leader if row.faulty == "leader" else followers[0]
    others = [host for host in hosts if host is not faulty]
    is_first = row.is_first_url or trial.faulty_first
    order = urls([faulty, *others] if is_first else [*others, faulty])
    if row.has_balancer:
        order = targets
    scene = Scene(system, faulty, others, trial.sync_ms)
    note(f"{leader.name} leads in term {term}; {faulty.name} gets the fault")
    row.inject(scene)

    times = send_kill_switches(scene, order, clients)
    elections = highest_term(system) - term
    for task in scene.tasks:
        if task.done():
            task.result()
    return Result(*times, elections)


if __name__ == "__main__":
    # The fault's threads never end, and an ordinary exit would wait for them.
    try:
        result = measure(Trial(**json.loads(sys.argv[1])), Path.cwd())
        Path("result.json").write_text(json.dumps(asdict(result)))
    except Exception:  # noqa: BLE001
        print_exc()
        os._exit(1)
    os._exit(0)
