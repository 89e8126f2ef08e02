"""Hosts with a network namespace each, on one bridge. This process is on the bridge too, and plays the clients."""

import subprocess
from collections.abc import Iterable
from pathlib import Path

from rig.processes import run

HERE = "10.0.0.254"
API_PORT, PEER_PORT = 7400, 7500
CHAINS = """table ip faults {
    chain input { type filter hook input priority 0; }
    chain output { type filter hook output priority 0; }
}"""


def create(folder: Path, size: int) -> list["Host"]:
    assert not run("ip", "-brief", "link", "show", "up").stdout.strip(), (
        "this network is in use; `scripts/bench gray` makes one for each trial"
    )
    ip("link add name lan type bridge", f"address add {HERE}/24 dev lan")
    ip("link set dev lan up", "link set dev lo up")
    run("nft", "-f", "-", input=CHAINS)
    # This address is the hosts' name server, which never answers.
    nft("add rule ip faults input udp dport 53 drop")
    (folder / "resolv.conf").write_text(f"nameserver {HERE}\n")
    hosts = [Host(folder, number + 1) for number in range(size)]
    for host in hosts:
        host.names.write_text("".join(f"{one.address} {one.name}\n" for one in hosts))
    return hosts


def ip(*lines: str, prefix: Iterable[str] = ()) -> None:
    run(*prefix, "ip", "-batch", "-", input="\n".join(lines) + "\n")


def nft(line: str) -> None:
    run("nft", line)


def addresses(hosts: Iterable["Host"]) -> str:
    """An nftables set."""
    return "{" + ", ".join(host.address for host in hosts) + "}"


class Host:
    def __init__(self, folder: Path, number: int) -> None:
        self.name = f"n{number}"
        self.address = f"10.0.0.{number}"
        self.api = f"{self.address}:{API_PORT}"
        self.names = folder / f"{self.name}.hosts"
        self.names.touch()
        # A sleeping process keeps the namespaces while the node is down.
        script = """mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/resolv.conf &&
            echo ready && exec sleep infinity"""
        command = ["unshare", "--net", "--mount", "sh", "-c", script, "sh"]
        self.holder = subprocess.Popen(
            [*command, self.names, folder / "resolv.conf"], stdout=subprocess.PIPE
        )
        assert self.holder.stdout and self.holder.stdout.readline(), "no namespace"
        # The start of a command that runs on this host.
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--net", "--mount"]
        ip(
            f"link add name {self.name} type veth peer name lan netns {self.holder.pid}",
            f"link set dev {self.name} master lan up",
        )
        ip(
            f"address add {self.address}/24 dev lan",
            "link set dev lan up",
            "link set dev lo up",
            prefix=self.enter,
        )
        run(*self.enter, "nft", "-f", "-", input=CHAINS)

    def drop(self, match: str) -> None:
        """Drops arriving packets. If the sender dropped them, its TCP would be told and would resend sooner."""
        run(*self.enter, "nft", f"add rule ip faults input iifname lan {match} drop")

    def drop_nothing(self) -> None:
        run(*self.enter, "nft", "flush chain ip faults input")


def cut(host: Host, others: list[Host], match: str = "") -> None:
    """Drops packets between `host` and `others`, in both directions."""
    host.drop(f"ip saddr {addresses(others)} {match}")
    for other in others:
        other.drop(f"ip saddr {host.address} {match}")
