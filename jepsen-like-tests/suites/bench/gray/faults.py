"""The rows of the table. A fault lasts until its trial ends."""

import contextlib
import itertools
import os
import resource
import secrets
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from bench.gray.lan import API_PORT, PEER_PORT, Host, cut, ip, nft
from bench.gray.systems import System
from rig.processes import NETWORK_ERRORS, until

SYNCS = "fsync,fdatasync"
# `write` is left out, because sockets use it too. What it appends to a file waits for the next sync.
FILE_CHANGES = f"{SYNCS},pwrite64,sync_file_range,ftruncate,fallocate,/^rename,/^unlink"
FOR_EVER_MS = 600_000
# More than the 1,024 entries that a Pennon node queues for its history.
FROZEN_WRITES = 1_100


@dataclass
class Scene:
    """What a fault works on."""

    system: System
    faulty: Host
    others: list[Host]
    sync_ms: int
    # Writes that the fault needs to take effect. Kill switches go on until they are done.
    load: Future[None] | None = None
    pool: ThreadPoolExecutor = field(default_factory=ThreadPoolExecutor)
    tasks: list[Future[None]] = field(default_factory=list)

    @property
    def process(self) -> subprocess.Popen[bytes]:
        return self.system.nodes[self.faulty].process

    def send(self, request: Callable[[], None]) -> None:
        """Makes a request in the background. The fault may well make it fail."""

        def attempt() -> None:
            with contextlib.suppress(*NETWORK_ERRORS):
                request()

        self.tasks.append(self.pool.submit(attempt))

    def alternate(self, *phases: tuple[Callable[[], None], float]) -> None:
        """Repeats actions, each followed by a pause in seconds. The first has happened when this returns."""

        def repeat() -> None:
            for (_, pause), (action, _) in itertools.pairwise(itertools.cycle(phases)):
                time.sleep(pause)
                action()

        phases[0][0]()
        self.tasks.append(self.pool.submit(repeat))

    def delay(
        self, host: Host, calls: str, milliseconds: int
    ) -> subprocess.Popen[bytes]:
        """Delays system calls until the returned process ends."""
        pid = self.system.nodes[host].process.pid
        line = f"strace -f -qq -o /dev/null -p {pid} -e trace={calls} -e inject={calls}:delay_enter={milliseconds}ms"
        tracer = subprocess.Popen(line.split())

        def is_attached() -> bool:
            assert tracer.poll() is None, "strace cannot attach"
            threads = Path(f"/proc/{pid}/task").glob("*/status")
            return all("TracerPid:\t0\n" not in one.read_text() for one in threads)

        until(is_attached)
        return tracer


def unreachable(scene: Scene) -> None:
    scene.faulty.drop(f"tcp dport {{{API_PORT}, {PEER_PORT}}}")


def loses_large_packets(scene: Scene) -> None:
    cut(scene.faulty, scene.others, "meta length > 1400")
    scene.send(lambda: scene.system.write(scene.faulty, secrets.token_hex(10_000), 60))


def trickles(scene: Scene) -> None:
    """Small pieces of a large write pass, as through a cloud gateway with a lower MTU than its hosts."""
    for host in scene.system.hosts:
        ip("link set dev lan mtu 9001", prefix=host.enter)
        ip(f"link set dev {host.name} mtu 9001")
    cut(scene.faulty, scene.others, "meta length > 8500")
    scene.send(lambda: scene.system.write(scene.faulty, secrets.token_hex(150_000), 60))


def frozen(scene: Scene) -> None:
    def write() -> None:
        written = 0
        while written < FROZEN_WRITES:
            try:
                scene.system.write(scene.others[0], str(written), timeout=2)
                written += 1
            except NETWORK_ERRORS:
                time.sleep(0.1)

    scene.delay(scene.faulty, FILE_CHANGES, FOR_EVER_MS)
    scene.load = scene.pool.submit(write)
    scene.tasks.append(scene.load)


def all_syncs_slow(scene: Scene) -> None:
    for host in scene.system.hosts:
        scene.delay(host, SYNCS, scene.sync_ms)


def slow_transfer(scene: Scene) -> None:
    all_syncs_slow(scene)
    scene.send(lambda: scene.system.transfer(scene.faulty, scene.others[0]))


def slow_kill(scene: Scene) -> None:
    all_syncs_slow(scene)
    kill(scene)


def slow_once(scene: Scene) -> None:
    tracers = [scene.delay(host, SYNCS, FOR_EVER_MS) for host in scene.others]
    scene.send(lambda: scene.system.write(scene.faulty, "held", 60))
    time.sleep(3)
    pause(scene)
    for tracer in tracers:
        tracer.kill()


def slow_survivor(scene: Scene) -> None:
    scene.delay(scene.others[0], SYNCS, 2_000)
    kill(scene)


def two_paused(scene: Scene) -> None:
    pause(scene)
    scene.system.nodes[scene.others[0]].process.send_signal(signal.SIGSTOP)


def unread_logs(scene: Scene) -> None:
    for node in scene.system.nodes.values():
        reader = node.log_reader
        reader.send_signal(signal.SIGSTOP)
        os.waitpid(reader.pid, os.WUNTRACED)
        pipe = os.open(f"/proc/{reader.pid}/fd/0", os.O_WRONLY | os.O_NONBLOCK)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(pipe, b"\n" * 4096)
    kill(scene)


def pause(scene: Scene) -> None:
    scene.process.send_signal(signal.SIGSTOP)


def cut_off(scene: Scene) -> None:
    cut(scene.faulty, scene.others)


def isolate(scene: Scene) -> None:
    cut_off(scene)
    # The node has time to notice that it has no leader.
    time.sleep(3)


def no_descriptors(scene: Scene) -> None:
    resource.prlimit(scene.process.pid, resource.RLIMIT_NOFILE, (3, 3))


def kill(scene: Scene) -> None:
    scene.system.kill(scene.faulty)


def restart(scene: Scene) -> None:
    kill(scene)
    scene.system.start(scene.faulty)


def cannot_call(scene: Scene) -> None:
    for host in scene.others:
        host.drop(f"ip saddr {scene.faulty.address} tcp dport {PEER_PORT}")


def lost_link(scene: Scene) -> None:
    cut(scene.faulty, scene.others[-1:])


def flapping_link(scene: Scene) -> None:
    def mend() -> None:
        scene.faulty.drop_nothing()
        scene.others[-1].drop_nothing()

    scene.alternate((lambda: lost_link(scene), 2), (mend, 2))


def star(scene: Scene) -> None:
    """Only the first follower reaches the others."""
    rim = [scene.faulty, *scene.others[1:]]
    for at, host in enumerate(rim[:-1]):
        cut(host, rim[at + 1 :])


def slow_syncs(milliseconds: int) -> Callable[[Scene], None]:
    def inject(scene: Scene) -> None:
        scene.delay(scene.faulty, SYNCS, milliseconds)

    return inject


def loses_packets(percent: int) -> Callable[[Scene], None]:
    match = f"numgen random mod 100 < {percent}"
    return lambda scene: cut(scene.faulty, scene.others, match)


def pauses(stopped: float, running: float) -> Callable[[Scene], None]:
    return lambda scene: scene.alternate(
        (lambda: pause(scene), stopped),
        (lambda: scene.process.send_signal(signal.SIGCONT), running),
    )


def lookups_hang(scene: Scene) -> None:
    scene.faulty.names.write_text("")


def dead_client_port(scene: Scene) -> None:
    scene.faulty.drop(f"tcp dport {API_PORT}")
    # Otherwise an open stream would still deliver.
    nft(f"add rule ip faults input ip saddr {scene.faulty.address} drop")


@dataclass(frozen=True)
class Row:
    title: str
    inject: Callable[[Scene], None]
    faulty: Literal["leader", "follower"] = "leader"
    is_first_url: bool = False
    voters: int = 3
    has_balancer: bool = False
    # For each node, behind the balancer.
    balanced_clients: int = 2


# fmt: off
ROWS = {
    "unreachable":     Row("Nobody can call the leader", unreachable),
    "mtu":             Row("The leader's links lose packets above 1,400 bytes", loses_large_packets),
    "frozen":          Row("The leader's volume is frozen, under writes", frozen),
    "slow-transfer":   Row("All syncs are slow, and leadership is transferred", slow_transfer),
    "slow-kill":       Row("All syncs are slow, and the leader is killed", slow_kill),
    "unread-logs":     Row("Nobody reads the logs, and the leader is killed", unread_logs),
    "first-paused":    Row("The first URL is a paused follower", pause, "follower", is_first_url=True),
    "first-isolated":  Row("The first URL is a follower without a leader", isolate, "follower", is_first_url=True),
    "first-no-files":  Row("The first URL has no file descriptors", no_descriptors, "follower", is_first_url=True),
    "kill":            Row("The leader is killed", kill),
    "restart":         Row("The leader restarts at once", restart),
    "cannot-call":     Row("The leader cannot open connections", cannot_call),
    "lost-link":       Row("The leader and one follower lose their link", lost_link),
    "flapping-link":   Row("That link flaps every two seconds", flapping_link),
    "star":            Row("Of five voters, only one reaches the others", star, voters=5),
    "hung-leader":     Row("The leader's syncs hang", slow_syncs(FOR_EVER_MS)),
    "hung-follower":   Row("A follower's syncs hang", slow_syncs(FOR_EVER_MS), "follower"),
    "slow-leader":     Row("The leader's syncs take two seconds", slow_syncs(2_000)),
    "slow-follower":   Row("A follower's syncs take two seconds", slow_syncs(2_000), "follower"),
    "loss-30":         Row("The leader's links lose 30% of packets", loses_packets(30)),
    "loss-60":         Row("The leader's links lose 60% of packets", loses_packets(60)),
    "starved":         Row("The leader runs for 10 ms in two seconds", pauses(1.99, 0.01)),
    "paused":          Row("The leader is paused for three seconds in six", pauses(3, 3)),
    "no-files":        Row("The leader has no file descriptors", no_descriptors),
    "lookups":         Row("The leader's name lookups hang", lookups_hang),
    "client-port":     Row("The leader's client port is dead", dead_client_port),
    "trickle":         Row("The leader's links lose packets above 8,500 bytes, under a large write", trickles),
    "slow-once":       Row("One sync takes three seconds, and the leader is paused", slow_once),
    "slow-survivor":   Row("A follower's syncs take two seconds, and the leader is killed", slow_survivor),
    "two-paused":      Row("Of five voters, the leader and a follower are paused", two_paused, voters=5),
    "one-url-cut":     Row("One URL, and a follower without a leader", isolate, "follower", has_balancer=True),
    "one-url-many":    Row("One URL, 30 clients, and a follower that is cut off just then", cut_off, "follower", has_balancer=True, balanced_clients=10),
    "one-url-link":    Row("One URL, and the leader and one follower lose their link", lost_link, has_balancer=True),
    "one-url-paused":  Row("One URL, and a paused leader", pause, has_balancer=True),
}
# fmt: on
