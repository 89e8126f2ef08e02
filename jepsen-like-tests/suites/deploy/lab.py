"""Throwaway machines with systemd, Docker or Kubernetes, in namespaces without a link to the outside.

To use one by hand: scripts/suite deploy --exec python -m deploy.lab systemd|docker|kubernetes
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Container, Iterator
from pathlib import Path

from rig.processes import LOGS, PENNON, ROOT, WORK, Server, run, until

SUBSTRATES = (WORK / "substrates").resolve()
WORKSPACE = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]
VERSION = WORKSPACE["package"]["version"]
CHART = f"pennon-chart-{VERSION}.tgz"
IMAGE = f"registry.example.com/pennon:{VERSION}"
OLD_IMAGE = "registry.example.com/pennon:old"
PATH = "/lab/home:/lab/machines:/substrates/kubernetes/bin:/usr/sbin:/usr/bin"


def manual(page: str, text: str) -> str:
    """The one code block of a page that contains `text`."""
    blocks: list[str] = re.findall(
        r"^```\w+\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL
    )
    (block,) = [block for block in blocks if text in block]
    return block


def commands(block: str) -> list[str]:
    return block.replace("\\\n", "").splitlines()


class Lab:
    """The administrator's machine. Its home has an unpacked release and the chart, and `old` has the previous ones."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.home = folder / "home"

    def sh(self, script: str, codes: Container[int] = (0,)) -> str:
        """Returns the output, and the errors too if the script fails. The transcript goes to the logs."""
        bash = ["bash", "-eo", "pipefail", "-c", f". ~/.exports\n{script}"]
        # Files, because a background job would hold a pipe open.
        with tempfile.TemporaryFile("a+") as out, tempfile.TemporaryFile("a+") as err:
            code = subprocess.call(
                [self.folder / "enter", *bash],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                timeout=900,
            )
            out.seek(0)
            err.seek(0)
            output = out.read()
            everything = output + err.read()
        with (self.folder / "logs/transcript.log").open("a") as log:
            log.write(f"$ {script}\n{everything[-2000:]}[exit {code}]\n")
        assert code in codes, f"{script}\nexited with {code}\n{everything}"
        return (everything if code else output).strip()

    def source(self, script: str) -> None:
        """Keeps what the script exports for later ones."""
        self.sh(f"{script}\nexport -p >~/.next && mv ~/.next ~/.exports")

    def eventually(self, script: str, expected: str | None = None) -> None:
        """Repeats a script until it succeeds, and prints `expected` if that is given."""

        def passes() -> bool:
            output = self.sh(f"trap '[ $? = 0 ] || sleep 1' EXIT\n{script}")
            assert expected in (None, output), f"{script}\nprinted {output}"
            return True

        until(passes, ignore=(AssertionError,), minutes=5)

    @contextlib.contextmanager
    def background(self, name: str, command: str) -> Iterator[Path]:
        """Yields the file with the command's output."""
        pid = self.sh(f"setsid {command} >/lab/logs/{name}.log 2>&1 & echo $!")
        try:
            yield self.folder / f"logs/{name}.log"
        finally:
            self.sh(f"kill -- -{pid}", codes=(0, 1))


def unpack_release(home: Path) -> None:
    script = f"""
        . scripts/lib.sh
        stage_deploy "$0/deploy"
        strip -o "$0/pennon" "$1"
        tar -czf "$0/{CHART}" -C node/deploy --transform s/^helm/pennon/ helm
        mkdir "$0/old"
        strip -o "$0/old/pennon" "$OLD_BIN"
        git archive --prefix pennon/ -o "$0/old/chart.tgz" "$OLD_COMMIT:node/deploy/helm"
        touch "$0/.exports"
    """
    run("bash", "-ec", script, home, PENNON, cwd=ROOT)


def save_images(file: Path) -> None:
    """The kubelets load this file, in place of a registry."""
    with start("docker", "images") as lab:
        build, _push = commands(manual("docs/install.md", "docker push"))
        lab.sh(f"""{build}
            docker build -f deploy/Dockerfile -t {OLD_IMAGE} old
            docker save -o images.tar {IMAGE} {OLD_IMAGE} local/pause:1""")
        (lab.home / "images.tar").rename(file)


@contextlib.contextmanager
def start(kind: str, name: str = "") -> Iterator[Lab]:
    """Runs machines/KIND.sh in a box. Its logs end up in LOGS/NAME."""
    with tempfile.TemporaryDirectory(prefix=f"lab-{kind}-") as temporary:
        folder = Path(temporary)
        (folder / "logs").mkdir()
        shutil.copytree(Path(__file__).parent / "machines", folder / "machines")
        unpack_release(folder / "home")
        settings = {"LAB": temporary, "SUBSTRATES": str(SUBSTRATES), "BOX_PATH": PATH}
        if kind == "kubernetes":
            save_images(folder / "images.tar")
            settings["CGROUPS"] = "v1"
        box = Server(
            folder / "logs/box.log",
            *["../machines/box", "admin", "bash", f"/lab/machines/{kind}.sh"],
            env=os.environ | settings,
            stdin=subprocess.PIPE,
            start_new_session=True,
            umask=0o022,
        )

        def is_ready() -> bool:
            box.assert_running()
            return (folder / "ready").exists()

        try:
            until(is_ready, minutes=15)
            write_enter(folder / "enter", box.process.pid)
            yield Lab(folder)
        finally:
            box.process.communicate()
            shutil.copytree(folder / "logs", LOGS / (name or kind), dirs_exist_ok=True)


def write_enter(file: Path, box: int) -> None:
    unshare = run("pgrep", "-P", str(box)).stdout.strip()
    init = run("pgrep", "-P", unshare).stdout.strip()
    variables = shlex.join(["HOME=/lab/home", f"PATH={PATH}"])
    file.write_text(
        f'#!/bin/sh\nexec nsenter -a -r -t {init} env -i -C /lab/home {variables} "$@"\n'
    )
    file.chmod(0o700)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt), start(sys.argv[1]) as started:
        print(f"Shell: {started.folder}/enter bash", flush=True)
        print(f"Stop:  kill {os.getpid()}", flush=True)
        signal.pause()
