"""The Python client in daemons, forked workers and task queues."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import textwrap
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig.documents import put

PRELUDE = """
import json, os, signal, sys, time
import pennon

def say(*values):
    os.write(1, json.dumps(values).encode() + b"\\n")

def in_child(job, fork=os.fork):
    if (child := fork()) == 0:
        job()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0

def until(condition):
    while not condition():
        time.sleep(0.01)
"""
# A seccomp filter that makes close_range fail with ENOSYS, as it does before Linux 5.9.
OLD_KERNEL = """
import ctypes, struct
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, 436), (6, 0, 0, 0x50026), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0
assert prctl(22, ctypes.c_ulong(2), struct.pack("HP", len(steps), ctypes.addressof(code))) == 0
"""


class Program:
    """Runs `source` after the prelude, with `flags` connected. It talks through `say` and `input`."""

    def __init__(self, cluster, source, options="fork_timeout=60", setup="", module=()):
        client = f"flags = pennon.Client.from_env({options})\n"
        (cluster.folder / "job.py").write_text(
            setup + PRELUDE + client + textwrap.dedent(source)
        )
        self.log = cluster.folder / "job.log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [sys.executable, *(module or ["job.py"])],
                cwd=cluster.folder,
                env=cluster.client_environ(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                start_new_session=True,
            )

    def hear(self):
        line = self.process.stdout.readline()
        assert line, self.log.read_text()
        return json.loads(line)

    def resume(self):
        print(file=self.process.stdin, flush=True)

    def finish(self):
        """Waits for the program and its children, and returns their standard error."""
        self.process.communicate(timeout=120)
        assert self.process.returncode == 0, self.log.read_text()
        return self.log.read_text()


@pytest.fixture
def start(cluster):
    cluster.flag("a", track=True)
    programs = []

    def start_program(*arguments, **options):
        programs.append(Program(cluster, *arguments, **options))
        return programs[-1]

    yield start_program
    for program in programs:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(program.process.pid, signal.SIGKILL)
        program.process.wait()


def exposed(cluster):
    lines = cluster.cli("events export -e production").splitlines()
    return sorted(json.loads(line)["subject_key"] for line in lines)


def test_a_fork_starts_nothing(start):
    program = start("""
        import subprocess

        def check():
            assert len(os.listdir("/proc/self/task")) == 1
            assert os.listdir("/proc/self/fd") == descriptors

        descriptors = os.listdir("/proc/self/fd")
        in_child(check)
        in_child(lambda: (flags.flush(), flags.close(), check()))
        for _ in range(50):
            subprocess.run(["true"], preexec_fn=os.setsid, check=True)
    """)
    assert program.finish() == ""


def test_a_daemon_gets_updates_and_keeps_its_files(cluster, start):
    program = start(
        """
        import daemon

        flags.is_enabled("a", "parent")
        streams = {"stdin": sys.stdin, "stdout": sys.stdout, "stderr": sys.stderr}
        with daemon.DaemonContext(working_directory=".", detach_process=True, **streams):
            files = [open(f"file-{n}", "wb", buffering=0) for n in range(20)]
            say(flags.is_enabled("a", "before"))
            input()
            say(flags.is_enabled("a", "after"))
            flags.close()
            for file in files:
                file.write(b"mine")
        """,
        options="fork_timeout=60, cache_file='flags.cache'",
    )
    assert program.hear() == [True]
    cluster.disable("a")
    program.resume()
    assert program.hear() == [False]
    assert program.finish() == ""
    assert [file.read_text() for file in cluster.folder.glob("file-*")] == ["mine"] * 20
    assert exposed(cluster) == ["after", "before", "parent"]


CLOSES_DESCRIPTORS = """
    def job():
        flags.is_enabled("a", "before")
        flags.flush(60)
        os.closerange(3, 1024)
        files = [open(f"file-{n}", "wb", buffering=0) for n in range(20)]
        changes = []
        flags.on_change(changes.append)
        say()
        # Without a call, so that the client has to recover by itself.
        until(lambda: changes)
        say(flags.is_enabled("a", "after"), flags.flush(60))
        in_child(lambda: say(flags.is_enabled("a", "grandchild")))
        flags.close()
        for file in files:
            file.write(b"mine")

    in_child(job)
"""


@pytest.mark.parametrize("setup", ["", OLD_KERNEL], ids=["private", "shared"])
def test_descriptors_are_closed_under_a_running_client(cluster, start, setup):
    program = start(CLOSES_DESCRIPTORS, setup=setup)
    program.hear()
    cluster.cli("flag disable a -e production --ack applied")
    assert program.hear() == [False, 0]
    assert program.hear() == [False]
    log = program.finish()
    assert ("background task stopped" in log) if setup else (log == "")
    assert [file.read_text() for file in cluster.folder.glob("file-*")] == ["mine"] * 20
    assert exposed(cluster) == ["after", "before", "grandchild"]


def test_a_child_does_not_hold_the_cache_lock_of_its_parent(start):
    program = start(
        """
        import fcntl

        def job():
            until(lambda: os.path.exists("closed"))
            fcntl.flock(os.open("flags.cache.lock", os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)

        def fork():
            if child := os.fork():
                flags.close()
                open("closed", "w").close()
            return child

        in_child(job, fork)
        """,
        options="cache_file='flags.cache'",
    )
    assert program.finish() == ""


@pytest.mark.parametrize("fork", ["os.fork", "__import__('ctypes').PyDLL(None).fork"])
def test_the_first_evaluations_of_an_idle_child_are_fresh(cluster, start, fork):
    cluster.flag("careful", on_stale="default")
    program = start(f"""
        from concurrent.futures import ThreadPoolExecutor

        def idle_worker():
            say()
            input()
            with ThreadPoolExecutor(4) as threads:
                say(*threads.map(flags.is_enabled, ["a"] * 4))

        for _ in range(10):
            in_child(lambda: say(flags.is_enabled("careful")), {fork})
        in_child(idle_worker, {fork})
    """)
    assert [program.hear() for _ in range(11)] == [[True]] * 10 + [[]]
    cluster.disable("a")
    program.resume()
    assert program.hear() == [False] * 4
    assert program.finish() == ""


def test_a_child_waits_once_for_a_silent_node_and_releases_the_gil(cluster, start):
    program = start(
        """
        import threading

        def job():
            ticks = []

            def tick():
                while True:
                    ticks.append(time.sleep(0.001))

            # The other thread now runs only while this one releases the GIL.
            sys.setswitchinterval(1000)
            threading.Thread(target=tick, daemon=True).start()
            marks = [len(ticks)]
            for _ in range(3):
                found = flags.details("a")
                marks.append(len(ticks))
            say(found.value, found.fresh, marks[0] < marks[1], marks[1] == marks[3])

        say()
        input()
        in_child(job)
        """,
        options="fork_timeout=1",
    )
    program.hear()
    node = cluster.running["n1"].process
    node.send_signal(signal.SIGSTOP)
    program.resume()
    assert program.hear() == [True, False, True, True]
    node.send_signal(signal.SIGCONT)
    program.finish()


def test_a_child_does_not_wait_if_its_parent_is_in_an_outage(cluster, start):
    cluster.write(put("environment", "production", {"staleness_bound_ms": 1000}))
    program = start(
        """
        def job():
            found = flags.details("a")
            say(found.value, found.fresh, flags.status().failures)
            os.kill(os.getpid(), signal.SIGKILL)

        say()
        until(lambda: not flags.status().fresh and flags.status().failures > 1)
        if os.fork() == 0:
            job()
        os.wait()
        """,
        options="fork_timeout=600",
    )
    program.hear()
    node = cluster.running["n1"].process
    node.send_signal(signal.SIGSTOP)
    # A child that waited would have seen its own connection fail.
    assert program.hear() == [True, False, 0]
    node.send_signal(signal.SIGCONT)
    program.finish()


def test_an_inherited_pin_keeps_its_version_and_sends_exposures(cluster, start):
    program = start("""
        pinned = flags.pin()

        def job():
            say()
            input()
            say(pinned.is_enabled("a", "ada"), flags.is_enabled("a"))

        in_child(job)
    """)
    program.hear()
    cluster.flag("a", {"enabled": True, "default": {"variant": "off"}}, track=True)
    program.resume()
    assert program.hear() == [True, False]
    # A fork loses the proof of the pin's age, so the pin is stale.
    (warning,) = program.finish().splitlines()
    assert "a pin is older than the staleness bound" in warning
    assert exposed(cluster) == ["ada"]


def test_a_child_that_cannot_read_the_token_file_keeps_the_token(cluster, start):
    (cluster.folder / "secret").write_text(cluster.token("server"))
    program = start(
        """
        os.remove("secret")
        in_child(lambda: say(flags.details("a").fresh))
        """,
        options="token_file='secret', fork_timeout=60",
    )
    assert program.hear() == [True]
    assert "cannot read the token file" in program.finish()


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_multiprocessing_workers_send_their_exposures(cluster, start, method):
    program = start(f"""
        import multiprocessing
        from concurrent.futures import ProcessPoolExecutor

        def work(key):
            return flags.is_enabled("a", key)

        if __name__ == "__main__":
            context = multiprocessing.get_context("{method}")
            with ProcessPoolExecutor(2, context) as executor:
                assert all(executor.map(work, range(200)))
            # Some workers are recycled, and the end of the block terminates the others.
            with context.Pool(2, maxtasksperchild=3) as pool:
                assert all(pool.map(work, range(200, 240), chunksize=10))
            # Pickle must still find the function.
            process = context.Process(target=os._exit, args=[7])
            process.start()
            process.join()
            assert process.exitcode == 7
    """)
    assert program.finish() == ""
    assert exposed(cluster) == sorted(map(str, range(240)))


def test_terminate_ends_a_worker_that_waits_or_is_busy_in_c(cluster, start):
    program = start("""
        import itertools, multiprocessing

        def work(key, block):
            flags.is_enabled("a", key)
            block()

        def wait():
            os.write(writer, b"x")
            time.sleep(600)

        def spin():
            # One call, so that no Python signal handler can run after the write.
            sum(itertools.chain(map(os.write, [writer], [b"x"]), itertools.repeat(0)))

        reader, writer = os.pipe()
        for key, block in [("waiting", wait), ("", spin)]:
            process = multiprocessing.get_context("fork").Process(target=work, args=[key, block])
            process.start()
            os.read(reader, 1)
            process.terminate()
            process.join()
            say(process.exitcode)
    """)
    assert program.hear() == [-signal.SIGTERM]
    assert program.hear() == [-signal.SIGALRM]
    program.finish()
    assert exposed(cluster) == ["waiting"]


def test_recycled_celery_workers_send_their_exposures(cluster, start):
    (cluster.folder / "queue").mkdir()
    worker = "worker --concurrency 2 --max-tasks-per-child 5 --prefetch-multiplier 20"
    quiet = "--without-mingle --without-gossip --without-heartbeat"
    program = start(
        """
        import celery

        app = celery.Celery("job", broker="filesystem://")
        app.conf.worker_enable_remote_control = False
        folders = dict.fromkeys(["data_folder_in", "data_folder_out"], "queue")
        app.conf.broker_transport_options = folders | {"polling_interval": 0.05}

        @app.task
        def work(key):
            say(flags.is_enabled("a", key))

        @celery.signals.worker_ready.connect
        def send(**_):
            for key in range(22):
                work.delay(key)
        """,
        setup="import celery.signals",
        module=f"-m celery -q -A job {worker} {quiet}".split(),
    )
    assert [program.hear() for _ in range(22)] == [[True]] * 22
    program.process.terminate()
    program.finish()
    assert exposed(cluster) == sorted(map(str, range(22)))


def test_events_that_are_lost_at_exit_are_logged(cluster, start):
    program = start("""
        def job():
            say(flags.details("a").fresh)
            input()
            for key in range(37):
                flags.is_enabled("a", key)

        in_child(job)
    """)
    program.hear()
    cluster.kill("n1")
    program.resume()
    assert "37" in program.finish().split()


def test_a_running_callback_finishes_before_the_exit(cluster, start):
    program = start("""
        import threading

        has_begun = threading.Event()

        def work(change):
            has_begun.set()
            time.sleep(0.05)
            say("finished")

        flags.on_change(work)
        say("subscribed")
        has_begun.wait()
    """)
    program.hear()
    cluster.flag("b")
    assert program.hear() == ["finished"]
    program.finish()


@pytest.mark.parametrize("ending", ["", "flags.close()"])
def test_short_programs_exit_without_a_crash(cluster, ending):
    """Each exit races with the last status that the callback thread reports."""
    cluster.metric("buy")
    source = f"""
        import pennon
        flags = pennon.Client.from_env()
        flags.track("buy", "ada")
        {ending}
    """

    def exit_code(_):
        command = [sys.executable, "-c", textwrap.dedent(source)]
        return subprocess.call(command, env=cluster.client_environ())

    with ThreadPoolExecutor(3) as pool:
        assert set(pool.map(exit_code, range(60))) == {0}


@pytest.mark.parametrize("work", ["flags.close()", "until(lambda: False)"])
def test_a_callback_that_closes_or_never_returns_allows_the_exit(cluster, start, work):
    program = start(f"""
        import threading

        has_begun = threading.Event()

        def work(change):
            has_begun.set()
            {work}

        flags.on_change(work)
        say("subscribed")
        has_begun.wait()
    """)
    program.hear()
    cluster.flag("b")
    program.finish()


def test_a_daemon_thread_may_be_inside_the_client_at_exit(start):
    program = start("""
        import threading

        def work():
            while True:
                flags.close()
                flags.flush()

        threading.Thread(target=work, daemon=True).start()
        time.sleep(0.05)
    """)
    program.finish()


@pytest.mark.parametrize(
    "setup, work",
    [
        ("", "flags.is_enabled('a', Slow())"),
        ("", "flags.track('buy', 'ada', id=Slow())"),
        ("", "flags.track('buy', 'ada', Slow())"),
        ("json.loads = hang", "flags.get_json('layout', default={})"),
        ("logging.Logger.warning = hang", "flags.is_enabled('missing')"),
    ],
)
def test_a_daemon_thread_may_run_python_code_in_a_read_at_exit(
    cluster, start, setup, work
):
    cluster.metric("buy")
    cluster.flag("layout", type="json", variants={"on": {"columns": 3}, "off": {}})
    program = start(f"""
        import logging, threading, uuid

        has_begun = threading.Event()

        def hang(*_):
            if threading.current_thread() is worker:
                has_begun.set()
                while True:
                    time.sleep(0.001)

        class Slow(uuid.UUID):
            def __init__(self):
                super().__init__(int=1)

            __str__ = __float__ = hang

        worker = threading.Thread(target=lambda: {work}, daemon=True)
        {setup}
        worker.start()
        assert has_begun.wait(20)
    """)
    program.finish()
