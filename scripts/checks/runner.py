"""Runs steps side by side, each in its own process group and with its own log."""

import contextlib
import enum
import os
import shutil
import signal
import time
from dataclasses import dataclass
from pathlib import Path

# A step that cannot run on this machine prints the reason and exits with this code.
EXIT_SKIPPED = 77
# How long an interrupted step may take to stop its servers and unmount its disks.
CLEANUP_SECONDS = 10


class Lane(enum.Flag):
    MAIN = enum.auto()  # Steps that keep several cores busy.
    SIDE = enum.auto()  # Installs, and steps that mostly wait.
    LINT = enum.auto()  # Low priority: the compiler in target/lint.
    SIM = enum.auto()  # Low priority: the simulation.


@dataclass(frozen=True)
class Step:
    name: str
    lanes: Lane
    command: str  # For bash, after scripts/lib.sh.
    needs: str = ""  # Earlier steps that must pass first.
    tools: str = ""  # Programs that must be installed.


class State(enum.StrEnum):
    WAITING = "not run"
    RUNNING = "started"
    PASSED = "passed"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"


@dataclass
class Job:
    step: Step
    log: Path
    state: State = State.WAITING
    reason: str = ""
    pid: int = 0
    started: float = 0
    wall: float = 0
    cpu: float = 0

    def __str__(self) -> str:
        times = f"{self.wall:5.0f} s wall {self.cpu:5.0f} s CPU  " if self.wall else ""
        return f"{self.state:8}{self.step.name:17}{times}{self.reason}".rstrip()

    def start(self) -> None:
        script = f". scripts/lib.sh; {self.step.command}"
        command = ["bash", "-euo", "pipefail", "-c", script]
        if not self.step.lanes & (Lane.MAIN | Lane.SIDE):
            command = ["nice", "-n", "19", *command]
        with open(os.devnull) as nothing, self.log.open("a") as log:
            self.pid = os.posix_spawnp(
                command[0],
                command,
                os.environ,
                file_actions=[
                    (os.POSIX_SPAWN_DUP2, file.fileno(), descriptor)
                    for descriptor, file in enumerate([nothing, log, log])
                ],
                # Not a new session: Linux gives each session an equal share of CPU, whatever its nice value.
                setpgroup=0,
                # Python ignores these, and the step would inherit that.
                setsigdef=[signal.SIGPIPE, signal.SIGXFSZ],
            )
        self.started = time.monotonic()
        self.state = State.RUNNING

    def poll(self) -> bool:
        """Records the result if the step has ended."""
        pid, status, usage = os.wait4(self.pid, os.WNOHANG)
        if not pid:
            return False
        self.wall = time.monotonic() - self.started
        self.cpu = usage.ru_utime + usage.ru_stime
        code = os.waitstatus_to_exitcode(status)
        if code == 0:
            self.state = State.PASSED
        elif code == EXIT_SKIPPED and self.tail(1).startswith("skipped: "):
            self.state = State.SKIPPED
            self.reason = self.tail(1).removeprefix("skipped: ")
        else:
            self.state = State.FAILED
            self.reason = f"exit code {code}; see {self.log}"
        return True

    def send(self, number: int) -> bool:
        """Signals the step's processes, and returns whether there are any."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, number)
            return True
        return False

    def output(self) -> str:
        return self.log.read_text(errors="replace") if self.pid else ""

    def tail(self, count: int) -> str:
        return "\n".join(self.output().splitlines()[-count:])


class Runner:
    def __init__(
        self, steps: list[Step], folder: Path, *, strict: bool, verbose: bool
    ) -> None:
        """With `strict`, a missing tool is a failure. `verbose` prints every log."""
        self.jobs = [Job(step, folder / f"{step.name}.log") for step in steps]
        self.strict = strict
        self.verbose = verbose
        self.started = time.monotonic()
        self.interruption = 0

    def run(self) -> int:
        """Runs the steps, prints a summary and returns the exit code."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
            # Under nohup, a closed terminal must not stop the run.
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, self.interrupt)
        try:
            while self.having(State.WAITING, State.RUNNING) and not self.interruption:
                self.advance()
                time.sleep(0.1)
        finally:
            self.stop()
        self.summarize()
        if self.interruption:
            return 128 + self.interruption
        return 1 if self.having(State.FAILED) else 0

    def interrupt(self, number: int, _frame: object) -> None:
        self.interruption = number

    def having(self, *states: State) -> list[Job]:
        return [job for job in self.jobs if job.state in states]

    def advance(self) -> None:
        taken = Lane(0)
        for job in self.jobs:
            if job.state is State.RUNNING and job.poll():
                # A server that the step left behind would disturb later steps.
                job.send(signal.SIGKILL)
                self.report(job)
            elif job.state is State.WAITING and not job.step.lanes & taken:
                self.try_start(job)
            # A waiting step holds its lanes too, so that no later step overtakes it.
            if job.state in (State.WAITING, State.RUNNING):
                taken |= job.step.lanes

    def try_start(self, job: Job) -> None:
        needed = [one for one in self.jobs if one.step.name in job.step.needs.split()]
        if any(one.state in (State.WAITING, State.RUNNING) for one in needed):
            return
        unmet = [one.step.name for one in needed if one.state is not State.PASSED]
        missing = [tool for tool in job.step.tools.split() if not shutil.which(tool)]
        if unmet:
            job.state = State.SKIPPED
            job.reason = f"needs {', '.join(unmet)}"
        elif missing:
            job.state = State.FAILED if self.strict else State.SKIPPED
            job.reason = f"not installed: {', '.join(missing)}"
        else:
            job.start()
        self.report(job)

    def stop(self) -> None:
        stopping = self.having(State.RUNNING)
        for job in stopping:
            job.send(signal.SIGINT)
        deadline = time.monotonic() + CLEANUP_SECONDS
        while time.monotonic() < deadline and any(job.send(0) for job in stopping):
            for job in self.having(State.RUNNING):
                job.poll()
            time.sleep(0.1)
        for job in stopping:
            job.send(signal.SIGKILL)
            job.state = State.FAILED
            job.reason = f"interrupted; see {job.log}"

    def report(self, job: Job) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.started), 60)
        print(f"[{minutes:2}:{seconds:02}] {job}", flush=True)
        if job.state is State.FAILED or (self.verbose and job.state is State.PASSED):
            print(job.output(), end="", flush=True)

    def summarize(self) -> None:
        print("\n== summary", *self.jobs, sep="\n")
        wall = time.monotonic() - self.started
        cpu = sum(job.cpu for job in self.jobs)
        print(f"{'total':25}{wall:5.0f} s wall {cpu:5.0f} s CPU")
