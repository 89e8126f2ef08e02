"""The service `shop`, whose hosts read one flag, and a rollout with two canaries among them."""

import contextlib
import enum
import itertools
import random
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from rig.cluster import Cluster
from rig.processes import until

HOSTS = 8
USUAL_ERROR_RATE = 0.05


class Fault(enum.Enum):
    """What the variant does to a request."""

    NONE = enum.auto()
    HANG = enum.auto()
    ERROR = enum.auto()
    CRASH = enum.auto()


class Hosts:
    """Each host is a client process that takes ten requests a second, each from a new subject."""

    def __init__(
        self, cluster: Cluster, client_type: Callable[..., Any], flag: str, fault: Fault
    ) -> None:
        self.cluster = cluster
        self.client_type = client_type
        self.flag = flag
        self.fault = fault
        self.names: list[str] = []
        self.hit: set[str] = set()
        self.crashed: list[str] = []
        self.stopped = threading.Event()

    def supervise(self, slot: int) -> None:
        """Replaces a crashed process under a new host name, as Kubernetes does."""
        for generation in itertools.count():
            name = f"web-{slot}-{generation}.shop"
            client = self.client_type(
                self.cluster.urls,
                environment=self.cluster.environment,
                service="shop",
                host=name,
                connect_timeout=90,
            )
            self.names.append(name)
            try:
                self.take_requests(client, name)
            finally:
                client.process.kill()
                client.process.communicate()
            if self.stopped.wait(1):
                return

    def take_requests(self, client: Any, name: str) -> None:
        chance = random.Random(name)
        for number in itertools.count():
            subject = f"{name}/{number}"
            has_variant = client.is_enabled(self.flag, subject)
            if has_variant:
                self.hit.add(name)
            match self.fault:
                case Fault.CRASH if has_variant:
                    self.crashed.append(name)
                    return
                case Fault.HANG if has_variant:
                    # The client's own threads go on, so its stream stays healthy.
                    self.stopped.wait()
                case Fault.ERROR if has_variant or chance.random() < USUAL_ERROR_RATE:
                    client.track("errors", subject)
            if self.stopped.wait(0.1):
                return


@contextlib.contextmanager
def running_hosts(
    cluster: Cluster,
    client_type: Callable[..., Any],
    flag: str,
    fault: Fault = Fault.NONE,
) -> Iterator[Hosts]:
    cluster.cli(f"flag create {flag} --ack applied")
    hosts = Hosts(cluster, client_type, flag, fault)
    with ThreadPoolExecutor(HOSTS) as pool:
        supervisors = [pool.submit(hosts.supervise, slot) for slot in range(HOSTS)]
        try:
            until(lambda: len(hosts.names), HOSTS)
            yield hosts
        finally:
            hosts.stopped.set()
            for supervisor in supervisors:
                supervisor.result()


class Rollout:
    def __init__(self, cluster: Cluster, flag: str, options: str) -> None:
        self.cluster = cluster
        line = (
            f"rollout start {flag} -e {cluster.environment} --canary 2 --steps 10,100"
        )
        self.key = cluster.json(f"{line} {options}")["pending"]

    def get(self) -> Any:
        return self.cluster.call(f"pending-changes/{self.key}")["value"]

    def steps(self) -> list[str]:
        """The steps that have begun."""
        events = self.get()["timeline"]
        return [event["detail"] for event in events if event["event"] == "step"]

    def wait_for(self, condition: Callable[[], object] = lambda: False) -> Any:
        """Returns the rollout once the condition holds, or it has stopped running."""
        ends = ("applied", "rolled_back", "suspended")
        try:
            # Clients report once a minute, and each attempt needs several reports.
            until(lambda: condition() or self.get()["state"] in ends, minutes=12)
        finally:
            print(self.cluster.cli(f"pending get {self.key}"), flush=True)
        return self.get()
