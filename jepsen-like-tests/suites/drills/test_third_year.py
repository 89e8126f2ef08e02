"""A cluster after three years of retention, token rotation and a renewal. Each quarter is a restart with a later clock."""

import json
import os
import shutil
from pathlib import Path

from rig.processes import PENNON, Server, free_addresses, run, until

QUARTER_DAYS = 92


class AgingCluster:
    """One node with the certificate and token of `pennon init`."""

    def __init__(self, folder):
        self.folder = folder
        self.days = 0
        self.api, self.peer = free_addresses(2)
        self.cli("init 127.0.0.1")
        self.install_certificate()

    def environ(self):
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        return os.environ | {
            "LD_PRELOAD": str(library),
            "FAKETIME": f"+{self.days}d",
            "DONT_FAKE_MONOTONIC": "1",
            "PENNON_URL": f"https://{self.api}",
            "PENNON_CA_FILE": "pennon-cluster/ca.pem",
            "PENNON_TOKEN_FILE": "pennon-cluster/operator.token",
            "PENNON_ENV": "production",
            "PENNON_TIMEOUT": "60s",
        }

    def cli(self, line, codes=(0,)):
        options = {"cwd": self.folder, "env": self.environ(), "codes": codes}
        return run(PENNON, *line.split(), **options).stdout

    def install_certificate(self, source="pennon-cluster/127.0.0.1"):
        for name in ("node.pem", "node.key"):
            shutil.copy(self.folder / source / name, self.folder)

    def serve(self):
        line = f"""serve --listen {self.api} --peer-listen {self.peer} --tls-cert node.pem --tls-key node.key
            --peer-ca pennon-cluster/ca.pem --admin-token-file pennon-cluster/operator.token"""
        log = self.folder / "node.log"
        return Server(log, PENNON, *line.split(), env=self.environ())

    def policy(self, flag):
        return json.loads(self.cli(f"policy get {flag} -o json"))["value"]

    def commit(self, variant):
        path = self.folder / "flags/environments/production/policies/filed.json"
        edited = json.loads(path.read_text()) | {"default": {"variant": variant}}
        path.write_text(json.dumps(edited))
        self.cli("apply -f flags --yes --keep")
        assert self.policy("filed")["default"] == {"variant": variant}

    def doctor(self):
        return self.cli("doctor", codes=(0, 7))


def renew(cluster):
    until(lambda: "init --renew" in cluster.doctor(), True)
    # A certificate of another CA is served by neither port.
    cluster.cli("tls create 127.0.0.1")
    cluster.install_certificate("pennon-tls")
    until(lambda: "could not be reloaded" in cluster.doctor(), True)
    cluster.cli("flag list")
    cluster.cli("init --renew")
    cluster.install_certificate()
    until(lambda: "init --renew" in cluster.doctor(), False)


def test_the_incident_guide_and_a_commit_work_in_the_third_year(folder):
    cluster = AgingCluster(folder)
    with cluster.serve():
        cluster.cli("env create production --wait-for-node")
        cluster.cli("token create --kind admin")
        cluster.cli('setting put history --value {"per_object":500,"days":90}')
        for flag in ("pay", "filed"):
            cluster.cli(f"flag create {flag}")
            cluster.cli(f"flag rollout {flag} on=10")
            cluster.cli(f"flag enable {flag}")
        cluster.cli("export -f flags")
        cluster.commit("on")
        cluster.cli("flag target filed ada --serve off")
        before = cluster.policy("pay")
    for quarter in range(1, 13):
        cluster.days = quarter * QUARTER_DAYS - 20
        with cluster.serve():
            cluster.cli(f"segment add customers id-{quarter} --wait-for-node")
            cluster.cli("token create --kind server -e production --name shop --expires 90d")  # fmt: skip
            if quarter == 8:
                renew(cluster)

    # No retained change precedes the incident.
    cluster.days += QUARTER_DAYS
    with cluster.serve():
        cluster.cli("flag rollout pay on=90 --wait-for-node")
        audit = cluster.cli("audit -e production --from 1h")
        assert "- Default: serve 10%" in audit and "+ State: on" not in audit
        assert "pay" in cluster.cli("explain pay --subject ada --as-of 1h")
        cluster.cli("flag disable pay --reason INC-7")
        cluster.cli("undo --since 1h --yes")
        assert cluster.policy("pay") == before | {"enabled": False}

        cluster.commit("off")
        assert cluster.policy("filed")["targets"][0]["subjects"] == ["ada"]
        assert not cluster.policy("pay")["enabled"]

        line = "token create --kind server -e production --name shop -o json"
        current = json.loads(cluster.cli(line))["id"]
        cluster.cli("token revoke shop")
        assert current not in cluster.cli("token list")
