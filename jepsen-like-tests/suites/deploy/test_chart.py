"""Helm installs and scales the chart on a real control plane."""

import contextlib
import json
import os
import re
import secrets
import shutil
import signal
from pathlib import Path

import pytest
from deploy.control_plane import KUBECONFIG, api, control_plane
from deploy.pods import NAMESPACE, Pods, claim
from deploy.sandbox import CHANGING, DEPLOY
from rig.processes import PENNON, run, until

CHART = DEPLOY / "helm"
REQUIRED = "image=pennon:test,tokenSecret=pennon-token,tlsSecret=pennon-tls"
READY = "curl -fsk https://127.0.0.1:7400/readyz"
SERVICE = "https://pennon.flags.svc.cluster.local:7400"


def cli(line, code=0, **options):
    """Returns the output, or the error message if the command has to fail."""
    environ = os.environ | {"KUBECONFIG": KUBECONFIG}
    done = run(*line.split(), env=environ, codes=[code], **options)
    return done.stderr if code else done.stdout


def names(count):
    return [f"pennon-{ordinal}" for ordinal in range(count)]


def parent_chart(directory):
    """A chart that has Pennon's as a conditional dependency."""
    shutil.copytree(CHART, directory / "charts/pennon")
    dependency = {"name": "pennon", "version": "*", "condition": "pennon.enabled"}
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0"}
    chart["dependencies"] = [dependency]
    (directory / "Chart.yaml").write_text(json.dumps(chart))
    values = dict(pair.split("=") for pair in REQUIRED.split(","))
    values = {"global": {"region": "eu"}, "pennon": values}
    (directory / "values.yaml").write_text(json.dumps(values))
    return directory


class TestValues:
    def test_every_pod_can_be_governed(self):
        values = """backup.claimName=b,resources.limits.memory=1Gi,priorityClassName=high,serviceAccountName=flags,
            podLabels.team=t,podAnnotations.mesh=on,podAnnotations.owner=o,jobAnnotations.mesh=off,jobLabels.batch=b"""
        values = "".join(values.split())
        rendered = cli(f"helm template pennon {CHART} --set {REQUIRED},{values}")
        # Two StatefulSets, three hooks and the backup.
        for text, count in {
            '"limits":{"memory":"1Gi"}': 6,
            'priorityClassName: "high"': 6,
            'serviceAccountName: "flags"': 6,
            "team: t": 2,
            '{"mesh":"on","owner":"o"}': 2,
            '"app.kubernetes.io/name":"pennon-job","batch":"b","team":"t"}': 4,
            '{"mesh":"off","owner":"o"}': 4,
        }.items():
            assert rendered.count(text) == count, text

    def test_a_region_has_only_relays_and_no_operator_token(self):
        values = "relays.tokenSecret=relay,relays.upstream=https://flags.example.com"
        rendered = cli(f"helm template eu {CHART} --set {REQUIRED},{values}")
        assert re.findall(r"^kind: (\w+)", rendered, re.MULTILINE) == [
            "Service",
            "StatefulSet",
        ]
        assert "--url=https://flags.example.com" in rendered
        assert "sessionAffinity: ClientIP" in rendered
        assert "operator.token" not in rendered and "pennon-token" not in rendered

    def test_labels_cannot_change_what_is_selected(self):
        values = r"podLabels.app\.kubernetes\.io/name=other"
        line = f"helm template pennon {CHART} --set {REQUIRED},{values}"
        assert "other" not in re.findall(r'io/name"?: ?"?(\w+)', cli(line))

    def test_names_of_a_dependency(self, tmp_path):
        line = f"helm template shop {parent_chart(tmp_path)} --set pennon.voters=3"
        assert "kind:" not in cli(f"{line},pennon.enabled=false")
        for values, name in {
            "": "shop",
            ",pennon.enabled=true": "shop-pennon",
            ",pennon.enabled=true,pennon.fullnameOverride=flags": "flags",
        }.items():
            rendered = cli(line + values)
            services = re.findall(r"kind: Service\nmetadata:\n  name: (.+)", rendered)
            assert services == [name, f"{name}-nodes"]
            assert f"--join={name}-0.{name}-nodes." in rendered

    def test_lint(self):
        cli(f"helm lint --strict {CHART} --set {REQUIRED}")

    def test_proxy_and_private_ca(self):
        line = f"helm template pennon {CHART} -s templates/nodes.yaml --set {REQUIRED}"
        plain = cli(line)
        assert "PROXY" not in plain and "outbound-ca" not in plain
        rendered = cli(f"{line},proxySecret=p,noProxy=corp.example,outboundCaSecret=c")
        assert rendered.count('secretKeyRef: {name: "p", key: url}') == 4
        assert '{name: "NO_PROXY", value: "cluster.local,corp.example"}' in rendered
        assert "mountPath: /etc/pennon/outbound-ca," in rendered
        assert "--outbound-ca-file=/etc/pennon/outbound-ca/ca.crt" in rendered

    def test_bad_values_are_named(self, subtests):
        for values, error in {
            "image=": "image is required",
            "tokenSecret=": "tokenSecret is required",
            "tlsSecret=": "tlsSecret is required",
            "voters=4": "'/voters': value must be one of 3, 5, 7, 9",
            "replicas=5": "'replicas' not allowed",
            "learners=-1": "'/learners': minimum",
            "removeAfter=4s": "removeAfter must be a duration of at least 5s",
            "backup.keep=0": "'/backup/keep': minimum",
            "readinessPath=/ready": "'/readinessPath': value must be one of",
            "storage.size=10": "'/storage/size'",
        }.items():
            with subtests.test(values):
                line = f"helm template pennon {CHART} --set {REQUIRED},{values}"
                assert error in cli(line, code=1)
        error = cli(f"helm template my.flags {CHART} --set {REQUIRED}", code=1)
        assert "the release name is part of DNS names" in error


class TestRelease:
    @pytest.fixture(autouse=True)
    def kubernetes(self, tmp_path):
        with (
            contextlib.chdir(tmp_path),
            control_plane(),
            contextlib.closing(Pods()) as self.pods,
        ):
            self.prepare()
            yield

    def prepare(self):
        # The commands of docs/deployment.md.
        Path("operator.token").write_text(secrets.token_hex(32) + "\n")
        Path("sinks.toml").write_text(
            '[archive]\ntype = "file"\ndirectory = "/var/lib/pennon/events"\n'
        )
        Path("oidc.toml").write_text(
            'issuer = "http://127.0.0.1:1"\nclient-id = "pennon"\n'
            'client-secret-file = "/etc/pennon/oidc/secret"\n[groups]\nops = {"*" = "admin"}\n'
        )
        for line in [
            "kubectl create namespace flags",
            "kubectl label namespace flags pod-security.kubernetes.io/enforce=restricted",
            f"{PENNON} tls create *.pennon-nodes.flags.svc.cluster.local pennon.flags.svc.cluster.local",
            "kubectl create secret generic pennon-token --from-file operator.token",
            "kubectl create secret generic pennon-sinks --from-file sinks.toml",
            "kubectl create secret generic pennon-oidc --from-file oidc.toml --from-literal secret=s",
            """kubectl create secret generic pennon-tls --from-file tls.crt=pennon-tls/node.pem
                --from-file tls.key=pennon-tls/node.key --from-file ca.crt=pennon-tls/ca.pem""",
        ]:
            cli(line)
        size = {"requests": {"storage": "1Gi"}}
        backups = {
            "metadata": {"name": "backups"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": size},
        }
        api(f"{NAMESPACE}/persistentvolumeclaims", "POST", backups)
        self.values = f"{REQUIRED},learners=1,removeAfter=5s,sinksSecret=pennon-sinks,oidcSecret=pennon-oidc,backup.claimName=backups,backup.keep=2"
        # February 31 never comes, so only back_up starts a job.
        backup, env = {"schedule": "0 0 31 2 *"}, {"PENNON_SHUTDOWN_DELAY": "0"}
        Path("values.json").write_text(json.dumps({"backup": backup, "env": env}))

    def test_release(self):
        for step in [
            self.every_value_is_valid,
            self.hook_passes_before_the_installation,
            self.install,
            self.a_dependency_keeps_its_name,
            self.refuse_to_upgrade_without_a_spare_voter,
            self.rolling_update,
            self.grow,
            self.evict_without_volume,
            self.refuse_to_shrink_around_a_dead_pod,
            self.shrink,
            self.roll_back,
            self.back_up,
            self.lose_quorum,
            self.only_an_unchanged_pod_starts_without_a_leader,
        ]:
            print(step.__name__, end=" ", flush=True)
            step()

    def helm(self, action, values, **options):
        line = f"helm {action} pennon {CHART} -f values.json --set {self.values},{values} --timeout 3m"
        return cli(line, **options)

    def settle(self, voters):
        """Waits for a healthy cluster of these voters and the learner."""

        def votes():
            members = self.pods["pennon-learner-0"].members()
            return {name: member["voter"] for name, member in members.items()}

        expected = dict.fromkeys(names(voters), True) | {"pennon-learner-0": False}
        until(votes, expected, CHANGING)

    def every_value_is_valid(self):
        values = """voters=9,learners=2,sinksSecret=s,oidcSecret=o,prometheusSecret=p,backup.claimName=b,storage.className=fast,
            proxySecret=x,noProxy=corp.example,outboundCaSecret=c,
            imagePullSecrets[0].name=registry,env.PENNON_MIN_FREE=1GiB,podAnnotations.a=b,podLabels.c=d,jobLabels.e=f,
            jobAnnotations.g=h,priorityClassName=p,serviceAccountName=s,hookResources.limits.cpu=1,nodeSelector.disk=ssd,
            tolerations[0].operator=Exists,resources.limits.memory=1Gi,readinessPath=/readyz,ipFamily=IPv6,assignedUser=true,
            affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1"""
        values = "".join(values.split())
        rendered = cli(f"helm template {'a' * 40} {CHART} --set {REQUIRED},{values}")
        apply = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -o name -f -"
        assert len(cli(apply, input=rendered).split()) == 9
        assert "--listen=[::]:7400" in rendered and "runAsUser" not in rendered

    def hook_passes_before_the_installation(self):
        """Argo CD runs it then."""
        jobs = self.helm("template -s templates/voters-hook.yaml", "voters=3")
        (job,) = [job for job in jobs.split("---") if "hook: pre-upgrade" in job]
        cli("kubectl apply -f -", input=job)
        cli("kubectl wait job/pennon-set-voters --for condition=Complete --timeout 2m")
        cli("kubectl delete job/pennon-set-voters --cascade=foreground")

    def install(self):
        self.helm("install --wait", "voters=3")
        self.settle(3)
        pod = self.pods["pennon-0"]
        pod.run(f"pennon env create production --url {SERVICE}")
        pod.run("pennon flag create checkout")
        status = json.loads(pod.run("pennon events status --env production -o json"))
        assert [sink["name"] for sink in status["sinks"]] == ["archive"]
        anonymous = f"curl -s --cacert /etc/pennon/tls/ca.crt {SERVICE}/v1/flags"
        assert json.loads(pod.run(anonymous))["status"] == 401
        sign_in = anonymous.replace("/v1/flags", "/v1/sign-in")
        assert json.loads(pod.run(sign_in)) == {"oidc": True}
        assert pod.passes("livenessProbe")
        assert [json.loads(line) for line in pod.log.read_text().splitlines()]

    def a_dependency_keeps_its_name(self):
        line = f"helm template pennon {parent_chart(Path('shop'))} --set pennon.enabled=true"
        assert "pennon-pennon" in cli(line)
        assert "pennon-pennon" not in cli(f"{line} --dry-run=server --take-ownership")

    def refuse_to_upgrade_without_a_spare_voter(self):
        process = self.pods["pennon-1"].process
        process.send_signal(signal.SIGSTOP)
        until(lambda: self.pods["pennon-0"].run(READY), ignore=CHANGING)
        values = "voters=3,env.PENNON_MIN_FREE=2MiB,hookDeadlineSeconds=10"
        error = self.helm("upgrade", values, code=1)
        process.send_signal(signal.SIGCONT)
        assert "pre-upgrade hooks failed" in error
        *_, hook = [p for p in self.pods.by_uid.values() if p.process.poll()]
        assert "cannot lose a voter" in hook.log.read_text()
        self.settle(3)

    def rolling_update(self):
        """Each new pod has a new address."""
        before = {self.pods[name] for name in names(3)}
        self.values += ",env.PENNON_MIN_FREE=1MiB"
        self.helm("upgrade --wait", "voters=3")
        self.settle(3)
        assert not (before & {self.pods[name] for name in names(3)})

    def grow(self):
        before = [self.pods[name] for name in names(3)]
        self.helm("upgrade", "voters=5")
        self.settle(5)
        assert [self.pods[name] for name in names(3)] == before

    def evict_without_volume(self):
        def evict(name):
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}  # fmt: skip
            return api(f"{NAMESPACE}/pods/{name}/eviction", "POST", eviction)["status"]

        old = self.pods["pennon-1"].members()["pennon-0"]["id"]
        cli("kubectl delete pvc data-pennon-0 --wait=false")
        until(lambda: evict("pennon-0"), "Success")
        with pytest.raises(OSError, match="429"):
            evict("pennon-1")
        until(
            lambda: self.pods["pennon-1"].members()["pennon-0"]["id"] != old,
            ignore=CHANGING,
        )
        self.settle(5)

    def refuse_to_shrink_around_a_dead_pod(self):
        process = self.pods["pennon-2"].process
        process.send_signal(signal.SIGSTOP)
        error = self.helm("upgrade", "voters=3,hookDeadlineSeconds=1", code=1)
        process.send_signal(signal.SIGCONT)
        assert "pre-upgrade hooks failed" in error
        *_, hook = [p for p in self.pods.by_uid.values() if p.process.poll()]
        assert "a pod that stays is not a reachable voter" in hook.log.read_text()
        self.settle(5)

    def shrink(self):
        votes = {}

        def before_stop(pod):
            if pod.name in names(5):
                # The pods that go may already be missing from DNS, so the cluster need not be healthy.
                line = "pennon cluster status -o json || true"
                status = run(*self.pods["pennon-0"].enter(["bash", "-c", line])).stdout
                voters = [m for m in json.loads(status)["members"] if m["voter"]]
                votes[pod.name] = sorted(member["name"] for member in voters)

        self.pods.before_stop = before_stop
        self.helm("upgrade", "voters=3")
        self.settle(3)
        assert votes == {"pennon-3": names(3), "pennon-4": names(3)}

    def roll_back(self):
        """Revision 4 had five voters. The two pods return with their old volumes."""
        cli("helm rollback pennon 4 --timeout 2m")
        self.settle(5)

    def back_up(self):
        directory = claim("backups", 10001)
        for name in ["pennon-20200101T000000Z", "pennon-20210101T000000Z", "other"]:
            (directory / f"{name}.backup").touch()
        cli("kubectl create job now --from cronjob/pennon-backup")
        cli("kubectl wait job/now --for condition=Complete --timeout 2m")
        *kept, new = sorted(file.name for file in directory.iterdir())
        assert kept == ["other.backup", "pennon-20210101T000000Z.backup"]
        pod = self.pods["pennon-0"]
        pod.run("pennon flag delete checkout --force")
        pod.mount(directory, "/backups")
        pod.run(f"pennon restore /backups/{new} --yes")
        pod.run("pennon flag get checkout")

    def lose_quorum(self):
        for name in names(5)[2:]:
            self.pods[name].process.send_signal(signal.SIGSTOP)
        survivor = self.pods["pennon-0"]
        until(lambda: survivor.run(READY, code=22), "", CHANGING)
        assert survivor.passes("readinessProbe")
        assert survivor.passes("livenessProbe")

    def only_an_unchanged_pod_starts_without_a_leader(self):
        pod = self.pods["pennon-0"]
        until(lambda: pod.passes("startupProbe"))
        unchanged = pod.environment
        for name in ["POD_REVISION", "POD_MACHINE"]:
            pod.environment = unchanged | {name: "other"}
            assert not pod.passes("startupProbe"), name
