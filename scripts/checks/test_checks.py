"""The runner with stand-in commands, and the files that --quick covers."""

import contextlib
import io
import os
import re
import select
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from checks import cli, quick
from checks.runner import Lane, Runner, State, Step

MAIN, SIDE, LINT, _ = Lane


class Checks(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.dict(os.environ, T=str(self.folder)))
        self.enterContext(contextlib.chdir(cli.ROOT))
        self.printed = self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def check(self, code: int, *steps: Step, strict: bool = False) -> list[State]:
        runner = Runner(list(steps), self.folder, strict=strict, verbose=False)
        self.assertEqual(runner.run(), code, self.printed.getvalue())
        return [job.state for job in runner.jobs]

    def test_lanes_run_side_by_side(self) -> None:
        first = Step("a", MAIN, 'touch "$T/a"; eventually test -e "$T/b"')
        self.check(0, first, Step("b", SIDE, 'touch "$T/b"; eventually test -e "$T/a"'))

    def test_no_step_overtakes_another_in_its_lane(self) -> None:
        self.check(
            0,
            Step("a", MAIN, 'sleep 0.3; touch "$T/a"'),
            Step("b", MAIN | SIDE, 'mv "$T/a" "$T/b"'),
            Step("c", SIDE, 'test -e "$T/b"'),
        )

    def test_a_failure_prints_its_log_and_stops_only_its_dependents(self) -> None:
        states = self.check(
            1,
            Step("a", MAIN, "echo the cause >&2; false; true"),
            Step("b", SIDE, "true", needs="a"),
            Step("c", MAIN, "true"),
        )
        self.assertEqual(states, [State.FAILED, State.SKIPPED, State.PASSED])
        self.assertIn("the cause", self.printed.getvalue())

    def test_verbose_output_ends_with_the_cause_of_a_failure(self) -> None:
        os.environ["CARGO_TARGET_DIR"] = str(self.folder)
        steps = [Step("a", MAIN, "echo the cause; false"), Step("b", MAIN, "echo more")]
        self.assertEqual(cli.run(steps, ["c"], cli.parse(["--verbose"], steps)), 1)
        ending = self.printed.getvalue().splitlines()[-2:]
        self.assertEqual(ending, ["the cause", "FAILED a"])

    def test_a_missing_tool_is_named_and_fails_a_strict_run(self) -> None:
        step = Step("a", MAIN, "true", tools="no-such-tool")
        self.assertEqual(self.check(0, step), [State.SKIPPED])
        self.assertIn("no-such-tool", self.printed.getvalue())
        self.check(1, step, strict=True)

    def test_a_step_skips_itself_only_with_a_reason(self) -> None:
        skipping = Step("a", MAIN, "echo skipped: no disk; exit 77")
        states = self.check(1, skipping, Step("b", MAIN, "exit 77"))
        self.assertEqual(states, [State.SKIPPED, State.FAILED])

    def test_background_lanes_have_the_lowest_priority(self) -> None:
        self.check(0, Step("a", LINT, "python3 -c 'import os; assert os.nice(0) > 0'"))

    def test_an_interruption_ends_processes_that_ignore_it(self) -> None:
        reader, writer = os.pipe()
        self.addCleanup(os.close, reader)
        os.set_inheritable(writer, True)
        step = Step("a", MAIN, "trap '' INT; sleep 100 & kill -INT $PPID; wait")
        with mock.patch("checks.runner.CLEANUP_SECONDS", 0.2):
            self.check(130, step)
        os.close(writer)
        # The pipe closes when the last process that inherited it has ended.
        self.assertTrue(select.select([reader], [], [], 30)[0])

    def test_a_file_belongs_to_the_innermost_project(self) -> None:
        packages = [
            {"name": name, "manifest_path": f"{cli.ROOT}/{name}/Cargo.toml"}
            for name in ("client", "client/core")
        ]
        for file, expected in {
            "client/src/deleted.rs": "client",
            "client/core/Cargo.toml": "client/core",
            "client/python/src/lib.rs": None,
            "client/go/flags.go": None,
            "Cargo.lock": None,
        }.items():
            found = quick.owner(Path(file), packages)
            self.assertEqual(found and found["name"], expected, file)

    def test_a_change_selects_the_suites_of_its_client_or_the_console(self) -> None:
        for file, expected in {
            "client/go/flags.go": "ports sdks golang",
            "client/js/src/web/index.ts": "sdks node",
            "client/core/src/lib.rs": "sdks python node",
            "node/console/src/web/app.js": "console",
            "client/go/README.md": "",
            "raft-store/src/lib.rs": "",
        }.items():
            found = []
            for step in quick.suite_steps([Path(file)]):
                found += [step.name, *re.findall(r'name="(\w+)"', step.command)]
            self.assertEqual(" ".join(found), expected, file)

    def test_the_folders_that_select_suites_exist(self) -> None:
        for folders in (*quick.CLIENTS.values(), quick.PORTS, quick.CONSOLE):
            for folder in folders:
                self.assertTrue(Path(folder).is_dir(), folder)
