"""Real nodes on loopback."""

import contextlib
import http.client
import json
import os
import random
import shutil
import ssl
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Self

from rig.documents import BOOLEAN, OFF, ON, Document, put
from rig.processes import PENNON, Server, free_addresses, run, until


class Cluster:
    """The nodes n1, n2 and so on. In a `with` block they run and have one environment.

    Each node works in `folder`, with its data in NAME and its log in NAME.log. Requests go to
    the node that has run longest, unless they name another.
    """

    def __init__(
        self,
        folder: Path,
        size: int = 1,
        options: str = "",
        *,
        tls: bool = False,
        admin: str | None = None,
        spares: Sequence[str] = (),
        environment: str = "production",
        binary: str = PENNON,
    ) -> None:
        """`options` are for `pennon serve`, `admin` is an admin token, and `spares` may join later."""
        self.folder = folder
        self.binary = binary
        self.environment = environment
        self.running: dict[str, Server] = {}
        self.seeds = [f"n{n + 1}" for n in range(size)]
        names = [*self.seeds, *spares]
        if spares:
            # Another process could take a free port before a spare starts, so such a cluster
            # gets its own part of 127.0.0.0/8. That needs Linux.
            subnet = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}"
            hosts = [f"{subnet}.{n + 1}" for n in range(len(names))]
            addresses = [f"{host}:{port}" for port in (7400, 7500) for host in hosts]
        else:
            hosts = ["127.0.0.1"]
            addresses = free_addresses(2 * size)
        self.apis = dict(zip(names, addresses))
        self.peers = dict(zip(names, addresses[len(names) :]))
        self.url = {name: f"http{'s' * tls}://{self.apis[name]}" for name in names}
        self.urls = list(self.url.values())
        # The variables with which the CLI and the clients reach this cluster.
        self.environ = {"PENNON_URL": ",".join(self.urls), "PENNON_TIMEOUT": "60s"}
        self.options = f"--join {','.join(self.peers[n] for n in self.seeds)} {options}"
        self.tls = None
        if tls:
            self.cli("tls create --dir .", *hosts)
            self.tls = ssl.create_default_context(cafile=folder / "ca.pem")
            self.environ["PENNON_CA_FILE"] = str(folder / "ca.pem")
            self.options += " --tls-cert node.pem --tls-key node.key"
        if admin:
            (folder / "token").write_text(admin)
            self.environ["PENNON_TOKEN"] = admin
            self.options += " --admin-token-file token"

    def __enter__(self) -> Self:
        try:
            started = time.monotonic()
            self.start(*self.seeds)
            self.wait_until_ready()
            self.seconds_to_form = time.monotonic() - started
            self.write(put("environment", self.environment, {}))
        except BaseException:
            self.kill(*self.running)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.running)

    # Processes

    def start(self, *names: str, options: str = "", wrapper: str = "") -> None:
        """Starts the nodes, perhaps through a command such as prlimit, and does not wait for them."""
        for name in names:
            line = f"""serve --name {name} --data {name} {self.options} {options}
                --listen {self.apis[name]} --peer-listen {self.peers[name]}"""
            log = self.folder / f"{name}.log"
            command = [*wrapper.split(), self.binary, *line.split()]
            self.running[name] = Server(log, *command, env={})

    def stop(self, *names: str) -> None:
        for name in names:
            self.running[name].process.terminate()
        for name in names:
            code = self.running[name].process.wait(60)
            assert code == 0, f"{name} did not stop cleanly"
            del self.running[name]

    def kill(self, *names: str) -> None:
        # All get the signal first, so that none reacts to the death of another.
        for name in names:
            self.running[name].process.kill()
        for name in names:
            self.running.pop(name).kill()

    def wipe(self, *names: str) -> None:
        for name in names:
            shutil.rmtree(self.folder / name)

    # The CLI

    def run(
        self, line: str, *more: str | Path, node: str | None = None, **options: Any
    ) -> subprocess.CompletedProcess[str]:
        """Runs `pennon` with the words of `line`, then `more`. `options` are those of `run`."""
        environ = self.environ | ({"PENNON_URL": self.url[node]} if node else {})
        command = [self.binary, *line.split(), *more]
        return run(*command, cwd=self.folder, env=environ, **options)

    def cli(self, line: str, *more: str | Path, **options: Any) -> str:
        return self.run(line, *more, **options).stdout.strip()

    def json(self, line: str, *more: str | Path, **options: Any) -> Any:
        return json.loads(self.cli(f"{line} -o json", *more, **options))

    def token(self, kind: str) -> str:
        """Creates a token for the environment, which turns authentication on."""
        if "PENNON_TOKEN" not in self.environ:
            self.environ["PENNON_TOKEN"] = self.cli("token create --kind admin")
        return self.cli(
            f"token create --kind {kind} -e {self.environment} --ack applied"
        )

    def client_environ(self) -> dict[str, str]:
        """The environment variables for a program that calls `from_env`."""
        return os.environ | self.environ | {"PENNON_ENV": self.environment}

    # HTTP

    def connect(
        self, node: str | None = None, timeout: float = 90
    ) -> http.client.HTTPConnection:
        address = self.apis[node or next(iter(self.running))]
        if self.tls:
            return http.client.HTTPSConnection(
                address, timeout=timeout, context=self.tls
            )
        return http.client.HTTPConnection(address, timeout=timeout)

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        headers: dict[str, str] | None = None,
        *,
        node: str | None = None,
        timeout: float = 90,
    ) -> tuple[int, Any]:
        """Returns the status and the JSON body, or the text if it is not JSON."""
        defaults = {"Content-Type": "application/json"}
        if token := self.environ.get("PENNON_TOKEN"):
            defaults["Authorization"] = f"Bearer {token}"
        content = body if body is None or isinstance(body, bytes) else json.dumps(body)
        with contextlib.closing(self.connect(node, timeout)) as connection:
            connection.request(method, path, content, defaults | (headers or {}))
            response = connection.getresponse()
            text = response.read().decode()
        is_json = "json" in response.getheader("Content-Type", "")
        return response.status, json.loads(text) if is_json else text

    def call(self, path: str, body: Any = None, method: str | None = None) -> Any:
        """Requests /v1/PATH, with POST if there is a body. An error status raises OSError."""
        method = method or ("GET" if body is None else "POST")
        status, found = self.request(method, f"/v1/{path}", body)
        if status >= 300:
            raise OSError(f"{method} {path}: {status} {str(found)[:2000]}")
        return found

    # Membership

    def status(self, node: str | None = None) -> Any:
        """The cluster as one node sees it. It fails if any node has exited."""
        for server in self.running.values():
            server.assert_running()
        return self.request("GET", "/v1/cluster", node=node)[1]

    def wait_until_ready(self) -> None:
        """Waits until reads work and the cluster has the feature level of its members."""

        def levels() -> set[int | None]:
            status = self.status()
            self.call("flags")
            members = status.get("members", [{}])
            return {one.get("feature_level") for one in [status, *members]}

        until(lambda: len(found := levels()) == 1 and None not in found)

    def settle(self, voters: list[str], learners: Iterable[str] = ()) -> dict[str, int]:
        """Waits for a healthy cluster of exactly these members, and returns their ids."""
        ids: dict[str, int] = {}

        def observe() -> Any:
            status = self.status()
            if "members" not in status:
                return status
            ids.clear()
            ids.update({m["name"]: m["id"] for m in status["members"]})
            roles = sorted((m["name"], m["voter"]) for m in status["members"])
            return status["verdict"], status["changing"], roles

        roles = [(name, name in voters) for name in sorted([*voters, *learners])]
        until(observe, ("healthy", False, roles))
        return ids

    def leader(self) -> str:
        def leaders() -> list[str]:
            members = self.status().get("members", [])
            return [one["name"] for one in members if one["role"] == "leader"]

        return until(leaders)[0]

    # Flags and events

    def write(self, *changes: Document, ack: str = "applied") -> Any:
        return self.call(f"changes?ack={ack}&timeout=60s", changes)

    def flag(self, key: str, policy: Document = ON, **config: Any) -> int:
        """Writes a flag, by default a boolean one that is on, and returns the version."""
        written = self.write(
            put("flag", key, BOOLEAN | config),
            put("policy", key, policy, self.environment),
        )
        return int(written["version"])

    def disable(self, key: str) -> tuple[int, int]:
        """Returns the numbers of connected and acknowledging clients."""
        change = put("policy", key, OFF, self.environment)
        delivery = self.write(change, ack="delivered")["delivery"]
        assert delivery["complete"], delivery
        return delivery["connected"], delivery["acknowledged"]

    def metric(self, key: str) -> None:
        self.cli(f"metric create {key} --kind conversion --ack applied")

    def events(self) -> Any:
        return self.call(f"environments/{self.environment}/events")["items"]
