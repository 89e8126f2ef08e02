"""The clients and the relay of 0.4.0 during a live review."""

import contextlib
import os

import pytest
from rig.cluster import Cluster
from rig.documents import OFF, ON, put
from rig.processes import ROOT, WORK, Server, run, until
from rig.relay import relay
from rig.review import Review

pytestmark = pytest.mark.chaos

RELEASE = WORK.parent / "compat/d991aeac"
# They keep reading `split` in `compat`, and print a line whenever a result changes.
PROGRAMS = {
    "rust": "bin/released_client",
    "python": "python/released_client.py",
    "javascript": "js/released_client.mjs",
    "go": "go/released_client",
    "java": "java/released_client.sh",
}
PROPOSAL = put("policy", "split", ON | {"default": {"variant": "off"}}, "compat")
NOT_COVERED = {language: f"{language} 0.4.0" for language in PROGRAMS} | {
    "old-behind-old": "behind a relay of 0.4.0",
    "old-behind-new": "go 0.4.0",
    "new-behind-old": "behind a relay of 0.4.0",
}


class MixedFleet:
    """Each process is a service of its own. Only `new` can take part."""

    def __init__(self, cluster, stack, client_type):
        self.cluster = cluster
        token = cluster.token("relay")
        # The clients name their services, because a relay of 0.4.0 does not know the service of a token.
        client_token = cluster.token("server")
        old_relay, old = relay(cluster, "r1", token, binary=RELEASE / "bin/pennon")
        stack.enter_context(old_relay)
        new_relay, new = relay(cluster, "r2", token)
        stack.enter_context(new_relay)

        self.released = []
        for service, language, url in [
            *((language, language, cluster.urls[0]) for language in PROGRAMS),
            ("old-behind-old", "go", f"http://{old}"),
            ("old-behind-new", "go", f"http://{new}"),
        ]:
            command = [RELEASE / PROGRAMS[language], url, "stream", f"{service}.cache"]
            environ = os.environ | {
                "PENNON_TOKEN": client_token,
                "OTEL_SERVICE_NAME": service,
            }
            server = Server(cluster.folder / f"{service}.log", *command, env=environ)
            self.released.append(stack.enter_context(server))
            until(lambda server=server: results(server))

        self.current = []
        urls = {"new": cluster.urls[0], "new-behind-old": f"http://{old}"}
        for service, url in urls.items():
            client = client_type(
                [url], environment="compat", token=client_token, service=service
            )
            stack.callback(client.close)
            self.current.append(client)

    def read(self):
        return {client.is_enabled("split", "ada") for client in self.current}

    def switch(self, policy):
        """Writes the policy, and checks that every client acknowledges and serves it."""
        change = put("policy", "split", policy, "compat")
        written = self.cluster.write(change, ack="delivered")
        assert written["delivery"]["complete"], written
        assert written["delivery"]["acknowledged"] == len(NOT_COVERED) + 1
        assert self.read() == {policy["enabled"]}
        variant, bit = ("on", "1") if policy["enabled"] else ("off", "0")
        expected = [str(written["version"]), "FRESH", variant, bit * 20]
        for server in self.released:
            until(lambda server=server: results(server)[-1], expected)
        return written["version"]


def results(server):
    """The lines of a released program, without those that its client logged."""
    server.assert_running()
    lines = [line.split() for line in server.log.read_text().splitlines()]
    return [words for words in lines if len(words) == 4 and words[0].isdigit()]


@pytest.fixture(scope="module")
def release():
    if not all((RELEASE / program).exists() for program in PROGRAMS.values()):
        run(ROOT / "scripts/compat", "clients")
    return RELEASE


@pytest.fixture(scope="module")
def fleet(release, tmp_path_factory, all_client_types):
    folder = tmp_path_factory.mktemp("released")
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(folder, environment="compat"))
        cluster.flag("split", OFF)
        yield MixedFleet(cluster, stack, all_client_types["golang"])


@pytest.mark.parametrize("setting", [None, "false", "true"])
def test_released_clients_and_relays_keep_working_and_are_not_covered(fleet, setting):
    if setting:
        fleet.cluster.cli(f"env edit compat --live-review {setting} --ack applied")
    version = fleet.switch(ON)
    with Review(fleet.cluster, PROPOSAL) as review:

        def coverage():
            assert fleet.read() == {True}
            return review.counted("split"), review.not_covered("split")

        if setting == "false":
            assert "turned live reviews off" in review.get()["reason"]
        else:
            until(coverage, ({"new"}, NOT_COVERED), minutes=3)
        for server in fleet.released:
            since = [line for line in results(server) if int(line[0]) >= version]
            assert {line[3] for line in since} == {"1" * 20}, server.log.stem
        fleet.switch(OFF)


@pytest.mark.parametrize("setting", ["false", "true"])
def test_a_released_relay_starts_in_an_environment_with_the_setting(
    release, cluster, client_types, setting
):
    cluster.flag("a")
    cluster.cli(f"env edit production --live-review {setting} --ack applied")
    options = {"environment": "production", "token": cluster.token("server")}
    binary = release / "bin/pennon"
    server, address = relay(cluster, "old", cluster.token("relay"), binary=binary)
    with (
        server,
        contextlib.closing(
            client_types["golang"]([f"http://{address}"], **options)
        ) as client,
    ):
        assert client.is_enabled("a", "ada")
