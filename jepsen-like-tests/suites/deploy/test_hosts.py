"""The Dockerfile, the Compose file and the systemd unit."""

import json
import os
import re
import secrets
import shutil
import tempfile
import tomllib
from pathlib import Path

import pytest
from deploy.sandbox import CHANGING, DEPLOY, HOSTS, Sandbox, volume
from rig.processes import PENNON, ROOT, run, until

DOCKERFILE = (DEPLOY / "Dockerfile").read_text()
USER = int(re.search(r"^USER (\d+)", DOCKERFILE, re.MULTILINE)[1])


class TestHosts:
    @pytest.fixture(autouse=True)
    def hosts(self):
        self.directory = Path(tempfile.mkdtemp(dir="/run"))
        self.token = self.directory / "operator.token"
        self.token.write_text(secrets.token_hex(32))
        self.nodes = []
        yield
        codes = [node.stop() for node in reversed(self.nodes)]
        assert not any(codes)

    def start(self, node, command):
        node.start(command)
        self.nodes.append(node)

    def assert_forms_cluster(self, node, options):
        until(
            lambda: {name: m["voter"] for name, m in node.members(options).items()},
            {"n1": True, "n2": True, "n3": True},
            CHANGING,
        )
        node.run(f"pennon env create production --ack applied {options}")

    def test_dockerfile_matches_the_workspace(self):
        workspace = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]
        assert f"FROM rust:{workspace['package']['rust-version']}-" in DOCKERFILE
        needed = {member.split("/")[0] for member in workspace["members"]}
        needed |= {".cargo", "Cargo.lock", "Cargo.toml"}
        ignored = (DEPLOY / "Dockerfile.dockerignore").read_text()
        assert set(re.findall(r"^!(.*)", ignored, re.MULTILINE)) == needed

    def test_compose(self):
        config = ["docker-compose", "-f", DEPLOY / "compose.yaml", "config", "--format=json"]  # fmt: skip
        error = run(*config, codes=[1], env={"PATH": os.environ["PATH"]}).stderr
        assert "PENNON_TOKEN_FILE" in error
        environment = {"PATH": os.environ["PATH"], "PENNON_TOKEN_FILE": self.token}
        project = json.loads(run(*config, env=environment).stdout)
        entrypoint = json.loads(re.search(r"ENTRYPOINT (.*)", DOCKERFILE)[1])
        nodes = {}
        for name, service in project["services"].items():
            build = service["build"]
            assert Path(build["context"]) == ROOT
            assert ROOT / build["dockerfile"] == DEPLOY / "Dockerfile"
            node = nodes[name] = Sandbox(name, USER, service["environment"])
            for mount in service["volumes"]:
                source = volume(f"compose-{mount['source']}", USER)
                node.mount(source, mount["target"], writable=True)
            for mount in service["secrets"]:
                source = Path(project["secrets"][mount["source"]]["file"])
                node.mount(source, mount["target"])
            self.start(node, entrypoint + service["command"])
        HOSTS.write_text("".join(f"{n.address} {name}\n" for name, n in nodes.items()))
        options = "--token-file /run/secrets/operator-token"
        self.assert_forms_cluster(nodes["n1"], options)
        nodes["n1"].run("pennon flag list", code=6)
        for name, node in nodes.items():
            check = " ".join(project["services"][name]["healthcheck"]["test"][1:])
            until(
                lambda n=node, c=check: json.loads(n.run(c))["status"],
                "ready",
                CHANGING,
            )

    def test_systemd_unit(self):
        unit = DEPLOY / "systemd/pennon.service"
        # systemd-analyze checks that the program exists, and reports unknown keys without failing.
        script = 'mount -t tmpfs tmpfs /usr/local && mkdir /usr/local/bin && ln -s "$0" /usr/local/bin/pennon && systemd-analyze verify "$1" 2>&1'
        assert run("unshare", "--mount", "sh", "-c", script, PENNON, unit).stdout == ""
        service = dict(re.findall(r"^(\w+)=(.*)", unit.read_text(), re.MULTILINE))
        hosts = [f"10.0.0.{n}" for n in [1, 2, 3]]
        run(PENNON, "tls", "create", "--dir", self.directory, *hosts)
        for n in [1, 2, 3]:
            etc = Path(shutil.copytree(self.directory, f"/run/etc{n}"))
            settings = (DEPLOY / "systemd/node.toml").read_text()
            settings = settings.replace('"n1"', f'"n{n}"')
            settings = settings.replace('listen = "10.0.0.1', f'listen = "10.0.0.{n}')
            (etc / "node.toml").write_text(settings)
            run("chown", "-R", str(USER), etc)
            node = Sandbox(f"systemd-n{n}", USER, {}, host=n)
            node.mount(etc, "/etc/pennon")
            state = f"/var/lib/{service['StateDirectory']}"
            node.mount(volume(f"systemd-n{n}", USER), state, writable=True)
            self.start(node, service["ExecStart"].split())
        options = "--url https://10.0.0.1:7400 --ca-file /etc/pennon/ca.pem --token-file /etc/pennon/operator.token"
        self.assert_forms_cluster(node, options)
