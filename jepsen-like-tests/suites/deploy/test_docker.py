"""The Dockerfile and the Compose file, under a Docker engine."""

import re
import shutil

import pytest
from deploy.clients import (
    connect_an_application,
    deployment,
    kill_switch,
    wait_for_members,
)
from deploy.lab import IMAGE, WORKSPACE, commands, manual, start
from rig.processes import ROOT

DEPLOY = ROOT / "node/deploy"
COMPOSE = "docker compose -f deploy/compose.yaml"
NODES = ["n1", "n2", "n3"]


@pytest.fixture(scope="module")
def engine():
    with start("docker") as lab:
        shutil.copytree(DEPLOY, lab.home / "checkout/node/deploy")
        yield lab


@pytest.fixture
def lab(engine):
    yield engine
    engine.sh(f"""{COMPOSE} logs >>/lab/logs/compose.log
        {COMPOSE} down --volumes
        docker ps -q | xargs -r docker stop
        rm -rf .pennon && : >.exports""")


def test_dockerfile_matches_the_workspace():
    rust = WORKSPACE["package"]["rust-version"]
    assert f"FROM rust:{rust}-" in (DEPLOY / "Dockerfile").read_text()
    needed = {member.split("/")[0] for member in WORKSPACE["members"]}
    needed |= {".cargo", "Cargo.lock", "Cargo.toml", "pennon"}
    ignored = (DEPLOY / "Dockerfile.dockerignore").read_text()
    assert set(re.findall(r"^!([^/\n]*)", ignored, re.MULTILINE)) == needed


def test_a_checkout_compiles_by_default(lab):
    lab.sh(f"""cd checkout
        git() {{ echo 1234567; }}
        {manual("docs/install.md", "--build-arg")}
        docker compose -f node/deploy/compose.yaml build n1""")
    for image in [IMAGE, "pennon-n1"]:
        assert lab.sh(f"docker run --rm {image}").startswith("build --locked")


def test_the_demo_publishes_only_its_api(lab):
    build, _push = commands(manual("docs/install.md", "docker push"))
    (demo,) = commands(manual("docs/install.md", "docker run"))
    lab.sh(build)
    with lab.background("demo", demo):
        lab.eventually("grep 'Ctrl-C to stop' /lab/logs/demo.log")
        disable = "pennon flag disable checkout.new-ui --env production --ack delivered"
        assert "delivered to all: 5 clients" in lab.sh(disable)
        pid = lab.sh("docker inspect -f '{{.State.Pid}}' $(docker ps -q)")
        sockets = lab.sh(f"nsenter -n -t {pid} ss -Hltn")
        assert re.findall(r"(\S+):750\d ", sockets) == ["127.0.0.1"] * 3


def test_compose_is_secured_in_three_commands(lab):
    up = deployment("docker compose")
    assert len(commands(up)) <= 3
    lab.sh(f"umask 077\n{up}")
    lab.source(deployment("127.0.0.1:7402"))
    connect_an_application(lab)
    wait_for_members(lab, NODES)
    assert re.findall(r"(\S+):740\d ", lab.sh("ss -Hltn")) == ["127.0.0.1"] * 3

    lab.sh(f"{COMPOSE} stop n1 && pennon flag enable pay --env production")
    assert lab.sh("docker inspect -f '{{.State.ExitCode}}' pennon-n1-1") == "0"
    token = lab.sh("cat $PENNON_TOKEN_FILE")
    lab.sh(f"{COMPOSE} down\nexport PENNON_TOKEN_FILE=admin.token\n{up}")
    assert lab.sh("cat $PENNON_TOKEN_FILE") == token
    kill_switch(lab)


def test_compose_needs_a_token_and_takes_it_from_the_variable(lab):
    assert "operator.token" in lab.sh(f"{COMPOSE} up --build --wait", codes=[1])
    lab.source("export PENNON_TOKEN_FILE=~/other.token")
    lab.sh(f"""openssl rand -hex 32 | install -m 644 /dev/stdin other.token
        {COMPOSE} up --wait""")
    wait_for_members(lab, NODES)
