"""The options of scripts/check, and the steps that they select."""

import argparse
import dataclasses
import fcntl
import os
import shlex
import shutil
import sys
from pathlib import Path

from checks import quick
from checks.runner import Runner, State, Step

ROOT = Path(__file__).resolve().parents[2]


def parse(arguments: list[str], table: list[Step]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/check",
        usage="%(prog)s [OPTION...] [STEP...] [-- TEST COMMAND]",
        description="Runs the checks that a change must pass, or only the named steps.",
        epilog="A command after -- is run as the step `tests`.",
    )
    parser.add_argument("names", nargs="*", metavar="STEP", help="see --list")
    for option, text in {
        "--list": "show the steps and their commands, and run nothing",
        "--quick": "format, lint and test only the changed crates, clients and console",
        "--full": "also run the slow checks that a release must pass",
        "--no-tests": "leave out `cargo test --workspace` and its slow tests",
        "--install": "install missing tools; needs Debian, root and micromamba",
        "--verbose": "also print the logs of steps that pass",
    }.items():
        parser.add_argument(option, action="store_true", help=text)
    parser.add_argument("--since", metavar="COMMIT", help="the base of --quick")
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_intermixed_args(arguments[:end])
    options.test_command = shlex.join(arguments[end + 1 :])
    if unknown := set(options.names) - {step.name for step in table}:
        parser.error(f"unknown step: {', '.join(sorted(unknown))}; see --list")
    if options.quick + options.full + bool(options.names) > 1:
        parser.error("choose one of --quick, --full and STEP")
    if options.since and not options.quick:
        parser.error("--since needs --quick")
    if options.quick and (options.install or options.test_command):
        parser.error("--quick takes neither --install nor a test command")
    return options


def select(table: list[Step], options: argparse.Namespace) -> list[Step]:
    names = set(options.names) or {step.name for step in table} - {"install-tools"}
    if options.install:
        names.add("install-tools")
    if options.no_tests:
        names -= {"tests", "slow-tests"}
    # Backwards, because a step needs only earlier ones. Each script builds what it runs, so a
    # single step does without the whole build.
    for step in reversed(table):
        if step.name in names:
            names |= set(step.needs.split()) - {"build"}
    return [
        dataclasses.replace(step, command=f"with_lints {options.test_command}")
        if step.name == "tests" and options.test_command
        else step
        for step in table
        if step.name in names
    ]


def run(steps: list[Step], left_out: list[str], options: argparse.Namespace) -> int:
    target = Path(os.environ.get("CARGO_TARGET_DIR") or "target").resolve()
    target.mkdir(parents=True, exist_ok=True)
    with (target / "check.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"error: another scripts/check is using {target}")
        folder = target / "check"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        # A step appends a line for each of its checks that it skips.
        skipped = folder / "skipped.txt"
        # CHECK_SKIPS has the lines that the caller already knows.
        known = os.environ.get("CHECK_SKIPS")
        skipped.write_text(f"{known}\n" if known else "")
        cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
        # `scripts/install tools` puts programs there.
        tools = f"{cache}/pennon-ci"
        os.environ["PATH"] += f":/usr/sbin:{tools}/bin:{tools}/go/bin"
        os.environ.update(CHECK_RUN=str(folder), SKIPPED_FILE=str(skipped))

        strict = bool(os.environ.get("CI") or options.names)
        runner = Runner(steps, folder, strict=strict, verbose=options.verbose)
        code = runner.run()
        for line in sorted(set(skipped.read_text().splitlines())) + left_out:
            print("SKIPPED", line)
        if failed := runner.having(State.FAILED):
            if options.verbose:
                # The other logs have buried these, and a CI service may show only the end.
                for job in failed:
                    print(f"\n== the end of {job.log}\n{job.tail(40)}")
            print("FAILED", *(job.step.name for job in failed))
        return code


def main(usual: list[Step], release: list[Step]) -> int:
    options = parse(sys.argv[1:], usual + release)
    for name in ("PENNON_BIN", "CONFORMANCE_DIR", "REFERENCE_DIR"):
        if path := os.environ.get(name):
            os.environ[name] = os.path.abspath(path)
    os.chdir(ROOT)

    left_out: list[str] = []
    if options.quick:
        table, left_out = quick.plan(options.since)
    elif options.full or options.names or options.list:
        table = usual + release
    else:
        table = usual
        names = ", ".join(step.name for step in release)
        left_out = [f"{names}: run scripts/check --full"]
    if options.full:
        left_out = ["the long fault tests: see docs/internals/testing.md"]

    steps = select(table, options)
    if not options.list:
        return run(steps, left_out, options)
    for step in steps:
        print(f"{step.name:17}{'--full' if step in release else '':8}{step.command}")
    for line in left_out:
        print("SKIPPED", line)
    return 0
