"""What users do with a cluster, however it was deployed."""

import contextlib
import json
import re
from collections.abc import Iterator
from pathlib import Path

from deploy.lab import Lab, commands, manual
from rig.processes import until


def deployment(text: str) -> str:
    return manual("docs/operations/deployment.md", text)


def wait_for_members(lab: Lab, voters: list[str], *learners: str) -> None:
    """Waits for a healthy cluster of exactly these members."""
    votes = dict.fromkeys(voters, True) | dict.fromkeys(learners, False)
    lab.eventually(
        "pennon cluster status -o json | jq -c '[.members[] | [.name, .voter]] | sort'",
        json.dumps(sorted(votes.items()), separators=(",", ":")),
    )


def connect_an_application(lab: Lab) -> None:
    """The cluster needs a token from the start, and serves the console and a kill switch."""
    lab.sh("env -u PENNON_TOKEN_FILE pennon flag list --wait-for-node", codes=[6])
    lab.sh(deployment("> shop.token"))
    page = lab.sh('CURL_CA_BUNDLE=$PENNON_CA_FILE curl -fsSL "${PENNON_URL%%,*}/"')
    assert "<title>Pennon" in page
    kill_switch(lab)


@contextlib.contextmanager
def application(lab: Lab, options: str = "") -> Iterator[Path]:
    """Streams with the Rust client and a server token."""
    watch = deployment("pennon watch").split("#")[0]
    with lab.background("application", f"{watch} -o json {options}") as log:
        until(lambda: '"connected"' in log.read_text())
        yield log


@contextlib.contextmanager
def pay_is_turned_off(lab: Lab, options: str = "") -> Iterator[None]:
    """An application that runs throughout the block sees the flag go off."""
    lab.sh("pennon flag enable pay --env production")
    lab.eventually(
        f"pennon eval pay -e production -s u --token-file shop.token -o json {options} | jq -e .value"
    )
    with application(lab, options) as log:
        yield
        until(lambda: '"what":"disabled"' in log.read_text(), minutes=5)


def kill_switch(lab: Lab, options: str = "") -> None:
    with pay_is_turned_off(lab, options):
        _watch, disable = commands(deployment("pennon watch"))
        # A receipt does not wait for a client that has only just connected.
        lab.eventually("pennon status -e production -o json | jq -e '.connected == 1'")
        receipt = lab.sh(disable)
        # A node that has just started cannot yet rule out other clients.
        assert re.search("delivered to (all: 1 |1 of 1 )", receipt), receipt


@contextlib.contextmanager
def load(lab: Lab) -> Iterator[None]:
    """Writes and evaluates throughout the block. No command may fail, and an application must receive every write."""
    with application(lab) as received, lab.background("load", "load") as log:
        until(log.read_text)
        yield
        before = log.read_text()
        until(lambda: log.read_text() != before)
        lines = log.read_text().splitlines()
        assert [line for line in lines if not line.startswith("load-")] == []

        def missing(text: str) -> list[str]:
            return [key for key in lines if f'"{key}"' not in text]

        until(lambda: missing(received.read_text()), [])
        assert missing(lab.sh("pennon flag list -o json")) == []
        print(f"{len(lines)} flags created, enabled and evaluated")
