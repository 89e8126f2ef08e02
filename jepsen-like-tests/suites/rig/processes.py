"""Commands, servers on loopback, and waiting for them."""

import contextlib
import functools
import http.client
import json
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Any, Self, TypeVar

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[3]
# scripts/suite sets these. WORK has the npm packages, and copies of the files that import them.
PENNON = os.environ["PENNON_BIN"]
WORK = Path(os.environ["SUITE_WORK"])
LOGS = Path(os.environ["LOGS"])
# A server that is stopping or starting causes these.
NETWORK_ERRORS = (OSError, http.client.HTTPException)


def until(
    observe: Callable[[], T],
    expected: object = None,
    ignore: tuple[type[Exception], ...] = (),
    minutes: int = 2,
) -> T:
    """Polls until `observe` returns `expected` or, without that, a true value.

    Network errors and those in `ignore` are retried. Any other error fails at once.
    """
    deadline = time.monotonic() + 60 * minutes
    retried = NETWORK_ERRORS + ignore
    pause = 0.02
    last: object = None
    while time.monotonic() < deadline:
        try:
            last = found = observe()
            if found if expected is None else found == expected:
                return found
        except retried as error:
            last = error
        time.sleep(pause)
        pause = min(1.5 * pause, 0.3)
    wanted = "a true value" if expected is None else repr(expected)
    raise AssertionError(f"timed out: expected {wanted}, last saw {last!r}")


def run(
    *command: str | Path, codes: Container[int] = (0,), **options: Any
) -> subprocess.CompletedProcess[str]:
    """Captures a command's output, and fails unless its exit code is one of `codes`."""
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, **options
    )
    assert done.returncode in codes, (
        f"{command} exited with {done.returncode}\n{done.stdout}{done.stderr}"
    )
    return done


@functools.cache
def rust_example(name: str) -> Path:
    """Builds a program of client/examples, unless PENNON_EXAMPLES names a folder that has it."""
    if folder := os.environ.get("PENNON_EXAMPLES"):
        return Path(folder) / name
    build = f"with_lints cargo build --locked --workspace --example {name}"
    run("bash", "-c", f". scripts/lib.sh && {build}", cwd=ROOT)
    return WORK.parent / "debug/examples" / name


def reserved_ports() -> Iterator[int]:
    """Yields ports that no other test takes, even while their server is down.

    They are below the range of outgoing connections. A process owns a block of 100 while it listens
    on the first one. browser/cluster.js follows the same rule.
    """
    blocks = list(range(12_000, 32_000, 100))
    random.SystemRandom().shuffle(blocks)
    with contextlib.ExitStack() as held:
        for first in blocks:
            try:
                held.enter_context(socket.create_server(("127.0.0.1", first)))
            except OSError:
                continue
            yield from filter(is_free, range(first + 1, first + 100))
    raise RuntimeError("no free port from 12000 to 31999")


def is_free(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.bind(("127.0.0.1", port))
        return True
    return False


PORTS = reserved_ports()


def free_addresses(count: int) -> list[str]:
    return [f"127.0.0.1:{next(PORTS)}" for _ in range(count)]


class Server:
    """A process that appends its output to `log`. Leaving the `with` block kills it."""

    def __init__(self, log: Path, *command: str | Path, **options: Any) -> None:
        self.log = log
        self.command = command
        self.options: dict[str, Any] = {"cwd": log.parent} | options
        self.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                self.command, stdout=log, stderr=log, **self.options
            )

    def assert_running(self) -> None:
        assert self.process.poll() is None, (
            f"{self.log.stem} exited:\n{self.log.read_text()[-3000:]}"
        )

    def wait_for(self, address: str) -> None:
        """Waits until the process accepts connections there."""
        host, port = address.split(":")

        def connect() -> socket.socket:
            self.assert_running()
            return socket.create_connection((host, int(port)), timeout=15)

        until(connect).close()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """It accepts connections meanwhile, and answers nothing."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def prometheus(folder: Path, config: dict[str, Any], *options: str) -> Iterator[str]:
    """Runs Prometheus in `folder`, and yields its URL."""
    (address,) = free_addresses(1)
    (folder / "prometheus.yml").write_text(json.dumps(config))
    line = f"prometheus --config.file=prometheus.yml --storage.tsdb.path=prometheus --web.listen-address={address}"
    with Server(folder / "prometheus.log", *line.split(), *options) as server:
        server.wait_for(address)
        yield f"http://{address}"
