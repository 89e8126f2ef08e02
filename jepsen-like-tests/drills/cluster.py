"""Real nodes on loopback, with TLS and tokens. A node's command line depends only on its name."""

import contextlib
import http.client
import json
import os
import random
import secrets
import shutil
import ssl
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

PENNON = os.path.abspath(os.environ["PENNON_BIN"])
NAMES = ["n1", "n2", "n3", "n4", "n5", "learner"]
SEEDS = NAMES[:3]
MIN_FREE = 8 << 20
# A node that is stopping or starting causes these.
NETWORK_ERRORS = (OSError, http.client.HTTPException)


def until(expected: Any, observe: Callable[[], Any]) -> None:
    """Waits up to 90 seconds for `observe` to return `expected`."""
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        try:
            found = observe()
        except NETWORK_ERRORS as error:
            found = error
        if found == expected:
            return
        time.sleep(0.3)
    raise AssertionError(f"expected {expected!r}, last saw {found!r}")


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        # Each cluster has its own part of 127.0.0.0/8, so clusters can run side by side on fixed ports.
        self.subnet = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}"
        self.hosts = {name: f"{self.subnet}.{n}" for n, name in enumerate(NAMES, 1)}
        self.token = secrets.token_hex(32)
        self.environment = {
            "PENNON_URL": ",".join(f"https://{h}:7400" for h in self.hosts.values()),
            "PENNON_CA_FILE": "ca.pem",
            "PENNON_TOKEN": self.token,
            "PENNON_TIMEOUT": "60s",
        }
        (directory / "token").write_text(self.token)
        (directory / "sinks.toml").write_text(
            '[archive]\ntype = "file"\ndirectory = "archive"\n'
        )
        self.pennon("tls create --dir . " + " ".join(self.hosts.values()))
        self.tls = ssl.create_default_context(cafile=directory / "ca.pem")

    def start(self, *names: str) -> None:
        join = ",".join(f"{self.hosts[name]}:7500" for name in SEEDS)
        for name in names:
            host = self.hosts[name]
            command = f"""serve --autopilot {"--learner" if name == "learner" else ""}
                --name {name} --data {name} --listen {host}:7400 --peer-listen {host}:7500 --join {join}
                --admin-token-file token --tls-cert node.pem --tls-key node.key --peer-ca ca.pem
                --sinks-file sinks.toml --min-free {MIN_FREE}"""
            with (self.directory / f"{name}.log").open("a") as log:
                self.running[name] = subprocess.Popen(
                    [PENNON, *command.split()],
                    cwd=self.directory,
                    env={},
                    stdout=log,
                    stderr=log,
                )

    def stop(self, *names: str) -> None:
        for name in names:
            self.running[name].terminate()
        for name in names:
            assert self.running[name].wait(60) == 0, f"{name} did not stop cleanly"
            del self.running[name]

    def kill(self, *names: str) -> None:
        for name in names:
            self.running[name].kill()
        for name in names:
            self.running.pop(name).wait()

    def wipe(self, *names: str) -> None:
        for name in names:
            shutil.rmtree(self.directory / name)

    def close(self) -> None:
        self.kill(*self.running)

    def pennon(
        self, line: str, codes: Iterable[int] = (0,)
    ) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [PENNON, *line.split()],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode in codes, done
        return done

    def request(
        self,
        name: str,
        method: str,
        path: str,
        body: Any = None,
        headers: dict[str, str] | None = None,
    ) -> tuple[int, Any]:
        """Returns the status and the JSON body, or the text if it is not JSON."""
        connection = http.client.HTTPSConnection(
            self.hosts[name], 7400, timeout=15, context=self.tls
        )
        defaults = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": "application/json",
        }
        with contextlib.closing(connection):
            content = None if body is None else json.dumps(body)
            connection.request(method, path, content, defaults | (headers or {}))
            response = connection.getresponse()
            text = response.read().decode()
        is_json = "json" in response.getheader("Content-Type", "")
        return response.status, json.loads(text) if is_json else text

    def status(self, name: str | None = None) -> Any:
        """The cluster as one node sees it; by default, the node that has run longest."""
        for node, process in self.running.items():
            assert process.poll() is None, f"{node} exited"
        return self.request(name or next(iter(self.running)), "GET", "/v1/cluster")[1]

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
        until(("healthy", False, roles), observe)
        return ids

    def leader(self) -> str:
        members = self.status()["members"]
        return next(str(m["name"]) for m in members if m["role"] == "leader")
