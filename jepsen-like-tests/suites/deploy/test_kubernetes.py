"""The chart under real kubelets. The tests of a class share a release, and each leaves three healthy voters."""

import contextlib
import json
import re
import shlex
from pathlib import Path

import pytest
from deploy.chart import REQUIRED, parent_chart
from deploy.clients import (
    connect_an_application,
    deployment,
    kill_switch,
    load,
    pay_is_turned_off,
    wait_for_members,
)
from deploy.lab import CHART, IMAGE, OLD_IMAGE, VERSION, commands, manual, start

SERVICE = "pennon.flags.svc.cluster.local:7400"
RELAYS = "pennon-relay.flags.svc.cluster.local:7400"
UPGRADE = f"helm upgrade pennon {CHART} --reuse-values"
RESTRICT = "kubectl label --warnings-as-errors namespace flags pod-security.kubernetes.io/enforce=restricted"


@pytest.fixture(scope="module")
def lab():
    if ":memory:" not in Path("/proc/self/cgroup").read_text():
        pytest.skip("the nested kubelets need a host with cgroup v1")
    with start("kubernetes") as lab:
        lab.sh("kubectl config set-context --current --namespace flags")
        yield lab


@pytest.fixture(scope="class")
def namespace(lab):
    yield
    lab.sh("""kubectl get events >>/lab/logs/events.log
        kubectl delete namespace flags edge --ignore-not-found
        : >.exports""")


def names(count):
    return [f"pennon-{ordinal}" for ordinal in range(count)]


def settle(lab, voters=3, *learners):
    lab.sh("kubectl rollout status statefulset --timeout 10m")
    wait_for_members(lab, names(voters), *learners)


def containers(lab):
    """Changes if one of the first three voters restarts."""
    return lab.sh("kubectl get pod pennon-{0,1,2} -o jsonpath={..containerID}")


def secrets(lab):
    return lab.sh(
        "kubectl get secret pennon-{token,ca,tls} -o jsonpath={..data} | sha256sum"
    )


def rendered_secrets(lab, command):
    rendered = lab.sh(f"{command} --dry-run=server")
    return sorted(re.findall(r"kind: Secret\nmetadata:\n  name: (.+)", rendered))


def runbook(text):
    return manual("docs/runbook.md", text)


@contextlib.contextmanager
def cut_off(lab, *pods):
    """Drops the pods' peer traffic."""
    enter = [
        f"nsenter -n -t $(pgrep -f '^pennon serve .*--name={pod} ')" for pod in pods
    ]

    def rules(action):
        for command in enter:
            lab.sh(
                f"{command} iptables {action} INPUT -p tcp -m multiport --ports 7500 -j DROP"
            )

    rules("-A")
    try:
        yield
    finally:
        rules("-D")


@pytest.mark.usefixtures("namespace")
class TestBeforeInstallation:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def empty(lab):
        lab.sh(f"kubectl create namespace flags && {RESTRICT}")

    def test_every_value_is_valid(self, lab):
        values = """voters=9,learners=2,sinksSecret=s,oidcSecret=o,prometheusSecret=p,backup.claimName=b,storage.className=fast,
            proxySecret=x,noProxy=corp.example,outboundCaSecret=c,relays.replicas=1,relays.tokenSecret=r,
            imagePullSecrets[0].name=registry,env.PENNON_MIN_FREE=1GiB,podAnnotations.a=b,podLabels.c=d,jobLabels.e=f,
            jobAnnotations.g=h,priorityClassName=p,serviceAccountName=s,hookResources.limits.cpu=1,nodeSelector.disk=ssd,
            tolerations[0].operator=Exists,resources.limits.memory=1Gi,readinessPath=/readyz,ipFamily=IPv6,assignedUser=true,
            affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1"""
        values = "".join(values.split())
        rendered = lab.sh(
            f"helm template {'a' * 40} {CHART} --set {REQUIRED},{values} | tee all.yaml"
        )
        apply = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -o name -f all.yaml"
        assert len(lab.sh(apply).split()) == 12
        assert "--listen=[::]:7400" in rendered and "runAsUser" not in rendered

    def test_only_secrets_that_are_not_named_are_made(self, lab):
        install = f"helm install x {CHART} --set image=i"
        for values, made in {
            "": ["x-ca", "x-tls", "x-token"],
            ",tokenSecret=t": ["x-ca", "x-tls"],
            ",tlsSecret=t": ["x-token"],
            ",tlsSecret=t,tokenSecret=t": [],
            ",tlsSecret=t,relays.upstream=u,relays.tokenSecret=r": [],
        }.items():
            assert rendered_secrets(lab, install + values) == made
        assert "For a preview" in lab.sh(f"{install} --dry-run", codes=[1])
        assert "x-" not in lab.sh("kubectl get secrets -o name")

    def test_a_running_cluster_never_gets_another_token_or_ca(self, lab):
        values = f"{CHART} --no-hooks --set image=i,nodeSelector.no=machine,storage.className=none"
        lab.sh(
            f"helm install own {values},tokenSecret=a,tlsSecret=b && helm install lost {values}"
        )
        for line, error in {
            f"own {values},tlsSecret=b": "the nodes use the Secret a",
            f"own {values},tokenSecret=a": "the nodes use the Secret b",
            f"lost {values},tlsSecret=b": "lost-token is missing",
            f"lost {values},tokenSecret=a": "lost-ca is missing",
        }.items():
            assert error in lab.sh(f"helm upgrade {line}", codes=[1])

    def test_the_upgrade_hook_passes(self, lab):
        """Argo CD runs it then."""
        lab.sh(f"""kubectl create secret generic pennon-token --from-literal operator.token=t
            kubectl create secret generic pennon-tls
            helm template pennon {CHART} --set {REQUIRED},image={IMAGE} | kubectl create --dry-run=client -o json -f - |
                jq 'select(.metadata.name == "pennon-set-voters")' | kubectl create -f -
            kubectl wait job/pennon-set-voters --for condition=Complete --timeout 5m""")


class TestOnlyTheImage:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def release(lab, namespace):
        install = deployment("--create-namespace")
        assert len(commands(manual("docs/install.md", "docker push") + install)) <= 3
        lab.sh(install + RESTRICT)
        lab.source(deployment("port-forward") + "export FORWARD=$!")
        connect_an_application(lab)
        lab.source(f"kill $FORWARD; export PENNON_URL=https://{SERVICE}")
        settle(lab)

    def test_the_notes_lead_to_the_console_and_an_application(self, lab):
        *steps, forward = re.findall(
            r"^  (.*)", lab.sh("helm get notes pennon"), re.MULTILINE
        )
        lab.sh(
            "\n".join(["mkdir notes && cd notes", *steps]).replace(
                "production", "staging"
            )
        )
        with lab.background("forward", forward):
            lab.eventually("curl -fL --cacert notes/ca.pem https://localhost:7400/")
            for token in ["admin", "shop"]:
                lab.sh(
                    f"pennon eval --all -e staging -s u --url https://127.0.0.1:7400 --token-file notes/{token}.token"
                )

    def test_no_pod_has_the_key_of_the_ca(self, lab):
        assert "pennon-ca" not in lab.sh("helm get manifest pennon")
        files = lab.sh("kubectl exec pennon-0 -- ls /etc/pennon/tls")
        assert files.split() == ["ca.crt", "tls.crt", "tls.key"]

    def test_a_dependency_keeps_its_name(self, lab):
        parent_chart(lab.home / "shop")
        line = "helm template pennon ./shop --set pennon.enabled=true"
        assert "pennon-pennon" in lab.sh(line)
        assert "pennon-pennon" not in lab.sh(
            f"{line} --dry-run=server --take-ownership"
        )

    @pytest.fixture(scope="class")
    @staticmethod
    def relays(lab):
        before = secrets(lab)
        lab.sh(manual("docs/operations/regions.md", "relays.replicas=2"))
        assert secrets(lab) == before

    def test_relays_need_no_new_certificate(self, lab, relays):
        kill_switch(lab, f"--url https://{RELAYS}")

    def test_relays_in_another_region(self, lab, relays):
        install = manual("docs/operations/regions.md", "relays.upstream=")
        lab.sh(install.replace("flags.example.com:7400", SERVICE))
        kill_switch(
            lab,
            f"--url https://{RELAYS.replace('flags', 'edge')} --ca-file relay-tls/ca.pem",
        )
        lab.sh("kubectl delete namespace edge")

    def test_new_names_are_served_without_a_restart(self, lab, relays):
        before = containers(lab)
        (lab.home / "outside.yaml").write_text(deployment("LoadBalancer"))
        lab.sh(f"{UPGRADE} -f outside.yaml --set tlsNames[1]=10.0.0.2")
        for address in lab.sh(
            "kubectl get pod pennon-{0,1,2,relay-0,relay-1} -o jsonpath={..podIP}"
        ).split():
            lab.eventually(
                f"curl -f --cacert ca.pem --connect-to ::{address}:7400 https://flags.example.com/readyz"
            )
        service = json.loads(lab.sh("kubectl get service pennon -o json"))
        assert "flags.example.com" in service["metadata"]["annotations"].values()
        port = service["spec"]["ports"][0]["nodePort"]
        lab.sh(f"pennon flag list --url https://10.0.0.2:{port}")
        assert containers(lab) == before
        lab.sh("helm rollback pennon --wait")
        # Names stay without their values, so that a rollback finds them.
        assert rendered_secrets(lab, UPGRADE) == []

    def test_an_old_certificate_is_renewed_and_no_rollback_returns_it(self, lab):
        lab.sh(UPGRADE)
        assert rendered_secrets(lab, UPGRADE) == []
        old = secrets(lab)
        lab.sh(
            "kubectl annotate --overwrite secret pennon-tls pennon/renew-after=2020-01-01"
        )
        assert rendered_secrets(lab, UPGRADE) == ["pennon-tls"]
        lab.sh(UPGRADE)
        renewed = secrets(lab)
        lab.sh("helm rollback pennon 1 --wait")
        assert secrets(lab) == renewed != old

    def test_a_reinstallation_keeps_secrets_and_flags(self, lab):
        before = secrets(lab)
        lab.sh("helm uninstall pennon --wait --cascade foreground")
        lab.sh(deployment("--create-namespace"))
        assert secrets(lab) == before
        settle(lab)
        kill_switch(lab)

    def test_a_running_cluster_moves_to_another_ca(self, lab):
        lab.sh("""pennon tls create --dir own '*.pennon-nodes.flags.svc.cluster.local' pennon.flags.svc.cluster.local
            cat own/ca.pem >> ca.pem
            kubectl patch secret pennon-tls -p "$(jq -Rs '{stringData: {"ca.crt": .}}' ca.pem)"
            kubectl create secret generic own --from-file tls.crt=own/node.pem,tls.key=own/node.key,ca.crt=ca.pem""")
        for pod in range(3):
            lab.eventually(f"kubectl logs pennon-{pod} | grep reloaded")
        lab.sh(f"{UPGRADE} --set tlsSecret=own --wait")
        lab.eventually("pennon cluster status --ca-file own/ca.pem")


class TestUpgradedRelease:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def release(lab, namespace):
        *prepare, install = commands(deployment("tokenSecret=pennon-token"))
        lab.sh("\n".join([*prepare, RESTRICT]))
        (lab.home / "sinks.toml").write_text(
            '[archive]\ntype = "file"\ndirectory = "/var/lib/pennon/events"\n'
        )
        (lab.home / "oidc.toml").write_text(
            'issuer = "http://127.0.0.1:1"\nclient-id = "pennon"\n'
            'client-secret-file = "/etc/pennon/oidc/secret"\n[groups]\nops = {"*" = "admin"}\n'
        )
        install = install.replace(CHART, "old/chart.tgz").replace(IMAGE, OLD_IMAGE)
        lab.source(f"""kubectl create secret generic sinks --from-file sinks.toml
            kubectl create secret generic oidc --from-file oidc.toml --from-literal secret=s
            {install},sinksSecret=sinks,oidcSecret=oidc,removeAfter=1m
            export PENNON_URL=https://{SERVICE} PENNON_CA_FILE=~/pennon-tls/ca.pem PENNON_TOKEN_FILE=~/operator.token""")
        settle(lab)
        connect_an_application(lab)
        assert VERSION not in lab.sh("pennon cluster status").split()
        with load(lab):
            lab.sh(deployment("--timeout 10m"))
            settle(lab)

    def test_the_upgrade_keeps_the_values(self, lab):
        assert lab.sh("pennon cluster status").split().count(VERSION) == 3
        assert (
            lab.sh(
                "pennon events status --env production -o json | jq -r .sinks[].name"
            )
            == "archive"
        )
        lab.sh("curl -s --cacert $PENNON_CA_FILE $PENNON_URL/v1/sign-in | jq -e .oidc")
        lab.sh("kubectl logs pennon-0 | jq -e .")

    def test_an_upgrade_without_the_values_replaces_no_secret(self, lab):
        error = lab.sh(f"helm upgrade pennon {CHART} --set image={IMAGE}", codes=[1])
        assert "pass --reuse-values, or set tlsSecret=pennon-tls" in error

    def test_a_drain_evicts_one_voter_at_a_time(self, lab):
        machine = lab.sh("kubectl get pod pennon-0 -o jsonpath={.spec.nodeName}")
        with load(lab):
            # With every machine cordoned, the evicted pod stays down.
            lab.sh(
                f"kubectl cordon k1 k2 k3 && kubectl drain {machine} --pod-selector apps.kubernetes.io/pod-index=0"
            )
            assert "disruption budget" in lab.sh(
                "kubectl drain k1 k2 k3 --timeout 5s", codes=[1]
            )
            others = " ".join({"k1", "k2", "k3"} - {machine})
            lab.sh(f"kubectl uncordon {others} && kubectl drain {machine}")
            settle(lab)
        lab.sh(f"kubectl uncordon {machine}")

    def test_a_lost_volume_is_replaced(self, lab):
        member = """pennon cluster status -o json | jq '.members[] | select(.name == "pennon-1").id'"""
        old = lab.sh(member)
        with load(lab):
            lab.sh(deployment("delete pvc"))
            settle(lab)
        assert lab.sh(member) != old

    def assert_refused(self, lab, values, reason):
        with cut_off(lab, "pennon-2"):
            lab.eventually("! pennon cluster status")
            lab.eventually("kubectl exec pennon-0 -- pennon flag list")
            error = lab.sh(
                f"{UPGRADE} --set hookDeadlineSeconds=10,{values}", codes=[1]
            )
        assert "pre-upgrade hooks failed" in error
        assert reason in lab.sh("kubectl logs job/pennon-set-voters")

    def test_no_upgrade_without_a_spare_voter(self, lab):
        self.assert_refused(lab, "env.PENNON_MIN_FREE=2MiB", "cannot lose a voter")
        settle(lab)

    def test_scaling_restarts_no_pod(self, lab):
        grow, shrink = commands(deployment("voters=5"))
        before = containers(lab)
        with load(lab):
            lab.sh(grow)
            settle(lab, 5)
            lab.sh(shrink)
            # The pods that go have lost their votes by the time that Helm stops them.
            status = lab.sh("pennon cluster status -o json 2>/dev/null", codes=[0, 7])
            assert sorted(
                m["name"] for m in json.loads(status)["members"] if m["voter"]
            ) == names(3)
            settle(lab, 3, "pennon-learner-0", "pennon-learner-1")
            # Two voters return with their old volumes.
            lab.sh("helm rollback pennon")
            settle(lab, 5)
        self.assert_refused(
            lab, "voters=3", "a pod that stays is not a reachable voter"
        )
        lab.sh(f"{UPGRADE} --set voters=3")
        settle(lab)
        assert containers(lab) == before

    def test_probes_without_a_quorum(self, lab):
        pod = json.loads(lab.sh("kubectl get pod pennon-0 -o json"))
        (container,) = pod["spec"]["containers"]
        get = f"curl -fsk https://{pod['status']['podIP']}:7400"
        startup = shlex.join(container["startupProbe"]["exec"]["command"])
        with cut_off(lab, "pennon-1", "pennon-2"):
            lab.eventually(f"! {get}/readyz")
            for probe in ["readinessProbe", "livenessProbe"]:
                lab.sh(get + container[probe]["httpGet"]["path"])
            # Only an unchanged pod starts without a leader.
            lab.eventually(f"kubectl exec pennon-0 -- {startup}")
            for name in ["POD_REVISION", "POD_MACHINE"]:
                lab.sh(
                    f"kubectl exec pennon-0 -- env {name}=other {startup}", codes=[22]
                )
        settle(lab)

    @pytest.fixture
    def backup(self, lab):
        """Fetches flags.backup, and returns the files of the claim."""
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        }
        claim = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "backups"},
            "spec": spec,
        }
        # February 31 never comes, so only the test starts a job.
        lab.sh(f"""kubectl apply -f - <<<'{json.dumps(claim)}'
            {UPGRADE} --set 'backup.claimName=backups,backup.keep=2,backup.schedule=0 0 31 2 *'
            claim=backups
            {runbook("kind: Pod")}
            kubectl exec pennon-maintenance -- touch other.backup pennon-202{{0,1}}0101T000000Z.backup
            pennon flag enable pay --env production""")
        with load(lab):
            lab.sh(deployment("backup-now"))
            lab.sh(
                "kubectl wait job/backup-now --for condition=Complete --timeout 5m && kubectl delete job/backup-now"
            )
        files = lab.sh("kubectl exec pennon-maintenance -- sh -c 'ls *.backup'")
        lab.sh(deployment("> flags.backup"))
        return files.split()

    def test_a_backup_replaces_the_oldest_and_can_be_restored(self, lab, backup):
        assert backup[:-1] == ["other.backup", "pennon-20210101T000000Z.backup"]
        lab.sh(
            "pennon flag delete pay --force --with-policies && pennon restore flags.backup --yes && pennon flag get pay"
        )

    def recover(self, lab, lost, steps):
        identity = "pennon cluster status -o json | jq -er .cluster_id"
        old = lab.sh(identity)
        with pay_is_turned_off(lab):
            lab.sh(
                f"kubectl delete pvc data-{lost} --wait=false && kubectl delete pod {lost}"
            )
            lab.eventually(
                f"kubectl wait pod {lost} --for jsonpath={{.status.phase}}=Running"
            )
            lab.sh("pennon flag disable pay --env production", codes=[3, 5, 9, 124])
            stop = re.sub(r"[0-9a-f]{32}", old, runbook("claim=data-"))
            lab.sh(stop + runbook("kind: Pod") + steps + runbook("delete pvc"))
        settle(lab)
        assert lab.sh(identity) != old
        kill_switch(lab)

    def test_recovery_from_a_survivor(self, lab):
        flags = "pennon flag list -o json | jq -c '[.. | .key? | strings]'"
        before = lab.sh(flags)
        self.recover(lab, "pennon-{0,1}", runbook("--survivor data"))
        assert lab.sh(flags) == before

    def test_recovery_from_a_backup_keeps_off_what_a_relay_knows(self, lab, request):
        lab.sh(manual("docs/operations/regions.md", "relays.replicas=2"))
        lab.sh("pennon flag create late && pennon flag enable late -e production")
        request.getfixturevalue("backup")
        lab.sh("pennon flag disable late -e production --ack delivered")
        steps = runbook("relays=(") + runbook("--backup flags.backup")
        self.recover(lab, "pennon-{0,1,2}", steps)
        assert "DISABLED" in lab.sh("pennon eval late -e production -s u")
        kill_switch(lab, f"--url https://{RELAYS}")
        lab.sh("kubectl get pvc backups data-pennon-relay-0")
        # `kubectl scale` has left no conflict for Helm.
        lab.sh(f"{UPGRADE} --set learners=1,voters=5")
        lab.sh(f"{UPGRADE} --set learners=0,voters=3")
        settle(lab)
