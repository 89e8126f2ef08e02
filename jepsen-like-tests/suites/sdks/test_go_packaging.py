"""The Go client, installed from a git URL as docs/clients/go.md describes."""

import os
import shutil
from pathlib import Path

import pytest
from rig.processes import ROOT, run

HOST = "git.example.test"
REPLACE = f"-replace=pennon={HOST}/pennon.git/client/go@main"
REPLACE_PROVIDER = (
    f"-replace=pennon/openfeature={HOST}/pennon.git/client/go/openfeature@main"
)


def commit(repository: Path) -> None:
    author = ("-c", "user.name=Test", "-c", f"user.email=test@{HOST}")
    run("git", "init", "--initial-branch=main", cwd=repository)
    run("git", "add", ".", cwd=repository)
    run("git", *author, "commit", "--message=Release", cwd=repository)


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty module. Git reads HOST from tmp_path, and other modules come from this machine's cache."""
    # This fills the cache with all that a later `go mod tidy` needs.
    run("go", "mod", "tidy", "-diff", cwd=ROOT / "client/go/openfeature")
    cache = run("go", "env", "GOMODCACHE").stdout.strip()
    (tmp_path / "gitconfig").write_text(f"""
        [url "file://{tmp_path}/"]
        insteadOf = https://{HOST}/
        [protocol]
        allow = never
        [protocol "file"]
        allow = always""")
    for name, value in {
        "GIT_CONFIG_GLOBAL": f"{tmp_path}/gitconfig",
        "GOPRIVATE": HOST,
        "GOPROXY": f"file://{cache}/cache/download",
        "GOSUMDB": "off",
        "GOMODCACHE": f"{tmp_path}/modules",
        "GOFLAGS": os.environ.get("GOFLAGS", "") + " -modcacherw -buildvcs=false",
    }.items():
        monkeypatch.setenv(name, value)
    shutil.copytree(ROOT / "client/go", tmp_path / "pennon.git/client/go")
    commit(tmp_path / "pennon.git")
    folder = tmp_path / "app"
    folder.mkdir()
    run("go", "mod", "init", "app", cwd=folder)
    return folder


def test_the_client_and_provider_install_from_git(project: Path) -> None:
    (project / "main.go").write_text("""
        package main
        import ("fmt"; "pennon"; pennonprovider "pennon/openfeature")
        func main() { fmt.Println(pennon.ReasonSplit, pennonprovider.New(nil).Metadata().Name) }
    """)
    run("go", "mod", "edit", REPLACE, REPLACE_PROVIDER, cwd=project)
    run("go", "mod", "tidy", cwd=project)
    run("go", "mod", "vendor", cwd=project)
    assert run("go", "run", ".", cwd=project).stdout == "SPLIT pennon\n"


def test_the_importer_of_a_wrapper_repeats_the_replacement(project: Path) -> None:
    wrapper = project.parent / "flags.git"
    wrapper.mkdir()
    (wrapper / "flags.go").write_text("""
        package flags
        import "pennon"
        func Key(id int) (string, error) { return pennon.KeyOf(id) }
    """)
    run("go", "mod", "init", f"{HOST}/flags.git", cwd=wrapper)
    run("go", "mod", "edit", REPLACE, cwd=wrapper)
    run("go", "mod", "tidy", cwd=wrapper)
    commit(wrapper)
    (project / "main.go").write_text(f"""
        package main
        import ("fmt"; "{HOST}/flags.git")
        func main() {{ fmt.Println(flags.Key(42)) }}
    """)
    failed = run("go", "mod", "tidy", cwd=project, codes=[1])
    assert 'malformed module path "pennon"' in failed.stderr

    run("go", "mod", "edit", REPLACE, cwd=project)
    run("go", "mod", "tidy", cwd=project)
    assert run("go", "run", ".", cwd=project).stdout == "42 <nil>\n"
