"""Pennon and etcd behind one interface. Both run with their default settings."""

import base64
import contextlib
import http.client
import json
import os
import subprocess
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.gray.lan import API_PORT, PEER_PORT, Host
from rig.documents import BOOLEAN, ON, put
from rig.processes import NETWORK_ERRORS, PENNON, rust_example, until

# Each kill switch disables the next of these, so none has to be enabled again during a fault.
FLAGS = [f"flag-{number}" for number in range(400)]


@dataclass
class Node:
    process: subprocess.Popen[bytes]
    # Copies the node's output from a pipe to its log, as a container runtime does.
    log_reader: subprocess.Popen[bytes]


@dataclass
class Status:
    term: int
    is_leader: bool


def request(host: Host, path: str, body: Any = None, timeout: float = 30) -> Any:
    """Uses POST if there is a body. An error status raises OSError."""
    connection = http.client.HTTPConnection(host.api, timeout=timeout)
    with contextlib.closing(connection):
        if body is None:
            connection.request("GET", path)
        else:
            headers = {"Content-Type": "application/json"}
            connection.request("POST", path, json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read()
    if response.status >= 300:
        raise OSError(f"{host.name}{path}: {response.status} {text[:500]!r}")
    return json.loads(text)


def urls(hosts: list[Host]) -> list[str]:
    return [f"http://{host.api}" for host in hosts]


class System(ABC):
    # What a load balancer checks.
    health_path: str

    def __init__(self, folder: Path, hosts: list[Host]) -> None:
        self.folder = folder
        self.hosts = hosts
        self.nodes: dict[Host, Node] = {}

    def start(self, host: Host) -> None:
        process = subprocess.Popen(
            [*host.enter, *self.serve_command(host)],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env={"PATH": os.environ["PATH"]},
        )
        with (self.folder / f"{host.name}.log").open("a") as log:
            reader = subprocess.Popen(["cat"], stdin=process.stdout, stdout=log)
        self.nodes[host] = Node(process, reader)

    def kill(self, host: Host) -> None:
        self.nodes[host].process.kill()
        self.nodes[host].process.wait()

    def leader(self) -> tuple[Host, int]:
        """The leader and its term, from one answer, so that no election falls between them."""

        def find() -> list[tuple[Host, int]]:
            statuses = {host: self.status(host) for host in self.hosts}
            return [(host, one.term) for host, one in statuses.items() if one.is_leader]

        return until(find)[0]

    def term(self, host: Host) -> int | None:
        """None if the node does not answer."""
        with contextlib.suppress(*NETWORK_ERRORS):
            return self.status(host).term
        return None

    @abstractmethod
    def serve_command(self, host: Host) -> list[str]: ...

    @abstractmethod
    def prepare(self) -> None:
        """Waits until writes work, with all flags enabled."""

    @abstractmethod
    def status(self, host: Host) -> Status: ...

    @abstractmethod
    def write(self, host: Host, text: str, timeout: float) -> None:
        """One attempt at a write that has nothing to do with the flags."""

    @abstractmethod
    def transfer(self, leader: Host, to: Host) -> None: ...

    @abstractmethod
    def disable_command(self, targets: list[str], flag: str) -> list[str]:
        """The command that disables a flag. It exits with 0 once that is acknowledged."""

    @abstractmethod
    def client_command(self) -> list[str]:
        """A streaming client that speaks the protocol of client/examples/driver.rs."""


class Pennon(System):
    health_path = "/readyz?for=ofrep"

    def serve_command(self, host: Host) -> list[str]:
        peers = ",".join(f"{one.name}:{PEER_PORT}" for one in self.hosts)
        line = f"""serve --name {host.name} --insecure --listen {host.api} --join {peers}
            --peer-listen {host.address}:{PEER_PORT} --peer-advertise {host.name}:{PEER_PORT}"""
        return [PENNON, *line.split(), f"--data={self.folder / host.name}"]

    def prepare(self) -> None:
        def feature_levels() -> set[int | None]:
            cluster = request(self.hosts[0], "/v1/cluster")
            members = cluster.get("members", [{}])
            return {one.get("feature_level") for one in [cluster, *members]}

        until(lambda: len(found := feature_levels()) == 1 and None not in found)
        changes = [put("environment", "live", {})]
        for flag in FLAGS:
            changes += [put("flag", flag, BOOLEAN), put("policy", flag, ON, "live")]
        until(lambda: request(self.hosts[0], "/v1/changes?ack=applied", changes))

    def status(self, host: Host) -> Status:
        cluster = request(host, "/v1/cluster", timeout=5)
        roles = {one["name"]: one["role"] for one in cluster["members"]}
        return Status(cluster["term"], roles[host.name] == "leader")

    def write(self, host: Host, text: str, timeout: float) -> None:
        ids = [text[at : at + 100] for at in range(0, len(text), 100)]
        change = put("segment", "other", {"included": ids}, "live")
        request(host, "/v1/changes", [change], timeout)

    def transfer(self, leader: Host, to: Host) -> None:
        request(leader, f"/v1/cluster:transfer-leader?to={to.name}", {})

    def disable_command(self, targets: list[str], flag: str) -> list[str]:
        line = f"flag disable {flag} --env live --url {','.join(targets)}"
        return [PENNON, *line.split()]

    def client_command(self) -> list[str]:
        return [str(rust_example("driver"))]


class Etcd(System):
    health_path = "/readyz"

    def serve_command(self, host: Host) -> list[str]:
        peers = ",".join(
            f"{one.name}=http://{one.name}:{PEER_PORT}" for one in self.hosts
        )
        line = f"""etcd --name {host.name} --initial-cluster {peers}
            --listen-client-urls http://{host.api} --advertise-client-urls http://{host.name}:{API_PORT}
            --listen-peer-urls http://{host.address}:{PEER_PORT}
            --initial-advertise-peer-urls http://{host.name}:{PEER_PORT}"""
        return [*line.split(), f"--data-dir={self.folder / host.name}"]

    def prepare(self) -> None:
        until(lambda: all(request(host, "/health") for host in self.hosts))

    def member(self, host: Host) -> Any:
        return request(host, "/v3/maintenance/status", {}, timeout=5)

    def status(self, host: Host) -> Status:
        member = self.member(host)
        is_leader = member.get("leader") == member["header"]["member_id"]
        return Status(int(member["raftTerm"]), is_leader)

    def write(self, host: Host, text: str, timeout: float) -> None:
        key, value = (
            base64.b64encode(one.encode()).decode() for one in ("other", text)
        )
        request(host, "/v3/kv/put", {"key": key, "value": value}, timeout)

    def transfer(self, leader: Host, to: Host) -> None:
        target = self.member(to)["header"]["member_id"]
        request(leader, "/v3/maintenance/transfer-leadership", {"targetID": target})

    def disable_command(self, targets: list[str], flag: str) -> list[str]:
        return ["etcd-client", flag, *targets]

    def client_command(self) -> list[str]:
        return ["etcd-client"]


SYSTEMS: dict[str, type[System]] = {"pennon": Pennon, "etcd": Etcd}
