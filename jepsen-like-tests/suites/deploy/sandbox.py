"""Runs a command line unchanged, as a container would: with its own address, root directory and user.

It needs the private namespaces that scripts/suite creates, where /run and its mounts vanish at exit.
"""

import itertools
import json
import os
import subprocess
from pathlib import Path
from typing import Any

from rig.processes import LOGS, PENNON, ROOT, run

DEPLOY = ROOT / "node/deploy"
# /etc/hosts of every sandbox.
HOSTS = Path("/run/hosts")
# For `until`: a command fails, or finds no pod, while a cluster changes.
CHANGING = (AssertionError,)
SERIALS = itertools.count(10)


def volume(name: str, user: int) -> Path:
    """A directory that outlives a sandbox."""
    path = Path("/run/volumes", name)
    path.mkdir(parents=True, exist_ok=True)
    os.chown(path, user, user)
    return path


class Sandbox:
    def __init__(
        self, name: str, user: int, environment: dict[str, str], host: int = 0
    ) -> None:
        serial = next(SERIALS)
        self.user, self.address = user, f"10.0.0.{host or serial}"
        self.environment = {"PATH": "/usr/local/bin:/usr/bin"} | environment
        self.link, self.root = f"box{serial}", Path(f"/run/box{serial}")
        self.log = LOGS / f"{name}.{serial}.log"
        for line in [
            f"netns add {self.link}",
            f"link add name {self.link} type veth peer name eth0 netns {self.link}",
            f"link set {self.link} master br0 up",
            f"-n {self.link} address add {self.address}/24 dev eth0",
            f"-n {self.link} link set eth0 up",
            f"-n {self.link} link set lo up",
        ]:
            run("ip", *line.split())
        for path in ["/usr", "/bin", "/lib", "/lib64", "/dev", "/proc"]:
            if Path(path).exists():
                self.mount(Path(path), path)
        run("mount", "-t", "tmpfs", "tmpfs", self.root / "usr/local")
        self.mount(Path(PENNON), "/usr/local/bin/pennon")
        self.mount(HOSTS, "/etc/hosts")

    def mount(self, source: Path, path: str, writable: bool = False) -> None:
        target = self.root / path.lstrip("/")
        (target if source.is_dir() else target.parent).mkdir(
            parents=True, exist_ok=True
        )
        if source.is_file():
            target.touch()
        run("mount", "--bind", "-o", "rw" if writable else "ro", source, target)

    def enter(self, command: list[str], directory: str = "/") -> list[str]:
        """Each program here replaces itself with the next, so signals reach the command."""
        enter = f"ip netns exec {self.link} chroot --userspec={self.user}:{self.user} {self.root}"
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return [*enter.split(), "/usr/bin/env", "-iC", directory, *variables, *command]

    def start(self, command: list[str], directory: str = "/") -> None:
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                self.enter(command, directory), stdout=log, stderr=log
            )

    def run(self, line: str, code: int = 0) -> str:
        return run(*self.enter(line.split()), codes=[code]).stdout

    def members(self, options: str = "") -> dict[str, Any]:
        """The members by name. It fails unless the cluster is healthy."""
        status = json.loads(self.run(f"pennon cluster status -o json {options}"))
        return {member["name"]: member for member in status["members"]}

    def stop(self) -> int:
        self.process.terminate()
        code = self.process.wait(30)
        run("ip", "link", "delete", self.link)
        return code
