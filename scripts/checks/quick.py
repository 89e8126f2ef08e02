"""The steps of `scripts/check --quick`, from git and `cargo metadata`."""

import json
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

from checks.runner import Lane, Step

# An entry of `packages` in the output of `cargo metadata`.
Package = dict[str, Any]
MANIFESTS = ("Cargo.toml", "pyproject.toml", "package.json", "go.mod", "pom.xml")
OTHER_LANGUAGES = (".py", ".js", ".mjs", ".ts", ".css", ".html", ".md", ".patch")
# The sources of each client, by its name in the `sdks` suite. Two of them wrap Rust crates.
SUITE = (
    "client/conformance",
    "jepsen-like-tests/suites/sdks",
    "jepsen-like-tests/suites/rig",
    "docs/examples",
)
RUST_CORE = ("evaluator/src", "client/core/src")
CLIENTS = {
    "python": ("client/python", "client/src", *RUST_CORE, *SUITE),
    "node": ("client/js", *RUST_CORE, *SUITE),
    "golang": ("client/go", *SUITE),
    "java": ("client/java", *SUITE),
}
PORTS = ("client/go", "client/java", "client/conformance")
CONSOLE = ("node/console/src/web", "jepsen-like-tests/browser")


def output(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: {shlex.join(command)} failed\n{done.stderr.strip()}")
    return done.stdout


def default_base() -> str:
    """Where this branch left main, or main left its origin."""
    references = ["refs/heads/main", "refs/remotes/origin/main"]
    found = output("git", "for-each-ref", "--format=%(refname)", *references).split()
    return (
        output("git", "merge-base", "--octopus", "HEAD", *found)[:12]
        if found
        else "HEAD"
    )


def changed_files(base: str) -> list[Path]:
    names = output("git", "diff", "-z", "--name-only", "--no-renames", base, "--")
    names += output("git", "ls-files", "-z", "--others", "--exclude-standard")
    return sorted({Path(name) for name in names.split("\0") if name})


def owner(file: Path, packages: list[Package]) -> Package | None:
    """The crate of a source, manifest or test file. A nested project is not part of it."""
    if file.suffix in OTHER_LANGUAGES:
        return None
    by_folder = {Path(one["manifest_path"]).parent: one for one in packages}
    for folder in file.absolute().parents:
        if folder in by_folder:
            top = file.absolute().relative_to(folder).parts[0]
            is_input = top in ("Cargo.toml", "src", "tests", "testdata")
            return by_folder[folder] if is_input or file.suffix == ".rs" else None
        if any((folder / name).exists() for name in MANIFESTS):
            break
    return None


def crate_steps(crates: list[Package]) -> list[Step]:
    """Lints all targets of these crates, and runs their tests."""
    # Without shared-build, the libraries would get other features and be compiled again.
    names = {"pennon-shared-build", *(crate["name"] for crate in crates)}
    selection = " ".join(f"--package={name}" for name in sorted(names))
    test = f"with_lints cargo test --locked {selection}"
    return [
        Step("build-tests", Lane.MAIN, f"{test} --all-targets --no-run"),
        Step("tests", Lane.MAIN, f"{test} --no-fail-fast", needs="build-tests"),
        Step("slow-tests", Lane.MAIN, f"slow_tests {selection}", needs="build-tests"),
    ]


def suite_steps(files: list[Path]) -> list[Step]:
    """All tests of the clients and the console that these files belong to."""

    def touches(folders: tuple[str, ...]) -> bool:
        sources = (file for file in files if file.suffix != ".md")
        return any(file.is_relative_to(one) for file in sources for one in folders)

    steps = []
    if touches(PORTS):
        steps.append(Step("ports", Lane.MAIN, "scripts/ports", tools="go mvn"))
    if clients := [name for name, folders in CLIENTS.items() if touches(folders)]:
        wanted = " or ".join(f'client(name="{name}")' for name in clients)
        markers = f"not chaos and (not client or {wanted})"
        command = f"scripts/suite sdks -n 3 -m '{markers}'; scripts/lint python sdks"
        steps.append(Step("sdks", Lane.MAIN, command, tools="chromium go mvn npm"))
    if touches(CONSOLE):
        steps.append(
            Step("console", Lane.MAIN, "scripts/console", tools="chromium npm")
        )
    return steps


def plan(since: str | None) -> tuple[list[Step], list[str]]:
    """Returns the steps, and a line for everything that they do not cover."""
    base = since or default_base()
    metadata = output("cargo", "metadata", "--no-deps", "--format-version=1")
    packages = json.loads(metadata)["packages"]
    owners = {file: owner(file, packages) for file in changed_files(base)}
    crates = [package for package in packages if package in owners.values()]
    names = [crate["name"] for crate in crates]
    print(f"Crates changed since {base}: {', '.join(names) or 'none'}")

    steps = []
    left_out = [
        f"{file}: --quick does not cover it; run scripts/check"
        for file in owners
        if not owners[file] and not suite_steps([file])
    ]
    if rust := [str(file) for file in owners if file.suffix == ".rs" and file.exists()]:
        steps.append(
            Step("format", Lane.SIDE, f"scripts/format-check {shlex.join(rust)}")
        )
    if crates:
        steps += crate_steps(crates)
        left_out.append("the tests of other crates: run scripts/check")
    if not owners:
        left_out.append("everything: no file changed; to check commits, use --since")
    return steps + suite_steps(list(owners)), left_out
