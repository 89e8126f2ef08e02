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
# What adds features to libraries in `cargo test --workspace`, cheapest first.
FEATURE_SOURCES = (
    "--package=pennon-shared-build",
    "--package=pennon-node",
    "--features=pennon-client/openfeature",
)


def output(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: {shlex.join(command)} failed\n{done.stderr.strip()}")
    return done.stdout


def default_base() -> str:
    """Where this branch left main. On main, that is the last commit."""
    references = ["refs/heads/main", "refs/remotes/origin/main"]
    found = output("git", "for-each-ref", "--format=%(refname)", *references).split()
    return output("git", "merge-base", "HEAD", *found)[:12] if found else "HEAD"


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


def libraries(selection: list[str]) -> set[str]:
    """Each crate with the features that `selection` gives it; none if cargo refuses the selection."""
    command = ["cargo", "tree", "--locked", "--prefix=none", "--format={p} {f}"]
    done = subprocess.run(
        command + selection, capture_output=True, text=True, check=False
    )
    return {line.removesuffix("(*)").strip() for line in done.stdout.splitlines()}


def package_options(names: list[str]) -> list[str]:
    """Selects these crates, and as little else as gives all libraries the workspace's features.

    With other features, cargo would compile the libraries again.
    """
    workspace = libraries(["--workspace"])
    selection = [f"--package={name}" for name in names]
    for option in FEATURE_SOURCES:
        if option not in selection:
            selection.append(option)
        if (found := libraries(selection)) and found <= workspace:
            return selection
    print("Selecting the workspace: these crates alone would get other features.")
    return ["--workspace"]


def test_command(crates: list[Package], selection: str) -> str:
    """Names each target, so that the other selected crates add few tests."""
    targets = [target for crate in crates for target in crate["targets"]]
    options = set()
    for target in targets:
        kind = target["kind"][0]
        if target["test"]:
            options.add("--lib" if "lib" in kind else f"--{kind}={target['name']}")
    runs = [" ".join(sorted(options))] if options else []
    if any(target["doctest"] for target in targets):
        runs.append("--doc")
    cargo = f"cargo test --locked --no-fail-fast {selection}"
    return " && ".join(f"{cargo} {run}" for run in runs)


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
        f"{file}: --quick does not cover it" for file in owners if not owners[file]
    ]
    if rust := [str(file) for file in owners if file.suffix == ".rs" and file.exists()]:
        steps.append(
            Step("format", Lane.SIDE, f"scripts/format-check {shlex.join(rust)}")
        )
    if crates:
        selection = " ".join(package_options(names))
        clippy = f"cargo clippy --locked --all-targets {selection} -- -D warnings"
        steps.append(Step("clippy", Lane.MAIN, f"use_lint_target; {clippy}"))
        if command := test_command(crates, selection):
            steps.append(Step("tests", Lane.MAIN, command))
        left_out.append("the tests of other crates, and the suites: run scripts/check")
    return steps, left_out
