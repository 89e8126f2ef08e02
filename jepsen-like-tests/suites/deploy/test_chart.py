"""What the chart renders without a cluster."""

import re

from deploy.chart import REQUIRED, SOURCE, parent_chart
from deploy.clients import deployment
from deploy.lab import SUBSTRATES
from rig.processes import run


def cli(line, code=0):
    """Returns the output, or the error message if the command has to fail."""
    environ = {"PATH": str(SUBSTRATES / "kubernetes/bin")}
    done = run("/usr/bin/unshare", "--net", *line.split(), env=environ, codes=[code])
    return done.stderr if code else done.stdout


class TestValues:
    def test_every_pod_can_be_governed(self):
        values = """backup.claimName=b,resources.limits.memory=1Gi,priorityClassName=high,serviceAccountName=flags,
            podLabels.team=t,podAnnotations.mesh=on,podAnnotations.owner=o,jobAnnotations.mesh=off,jobLabels.batch=b"""
        values = "".join(values.split())
        rendered = cli(f"helm template pennon {SOURCE} --set {REQUIRED},{values}")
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

    def test_nodes_and_relays_get_the_workloads_file(self):
        values = "workloadsConfigMap=w,workloadsFromThisCluster=true,relays.replicas=2,relays.tokenSecret=r"
        rendered = cli(f"helm template pennon {SOURCE} --set {REQUIRED},{values}")
        for text in [
            'configMap: {name: "w"}',
            "mountPath: /etc/pennon/kubernetes",
            "--workloads-file=/etc/pennon/workloads/workloads.toml",
        ]:
            assert rendered.count(text) == 3, text

    def test_the_manuals_route_is_rendered(self, tmp_path):
        values = tmp_path / "route.yaml"
        values.write_text(deployment("kind: HTTPRoute"))
        rendered = cli(f"helm template pennon {SOURCE} --set {REQUIRED} -f {values}")
        kinds = re.findall(r"^kind: (\w+)", rendered, re.MULTILINE)
        assert {"HTTPRoute", "BackendTLSPolicy"} <= set(kinds)

    def test_hooks_before_a_sync_start_without_their_secrets(self):
        rendered = cli(f"helm template pennon {SOURCE} --set {REQUIRED}")
        assert "helm.sh/hook: pre-upgrade" in rendered
        for document in rendered.split("\n---\n"):
            expected = 2 * ("helm.sh/hook: pre-" in document)
            assert document.count("optional: true") == expected

    def test_a_region_has_only_relays_and_no_operator_token(self):
        values = "relays.tokenSecret=relay,relays.upstream=https://flags.example.com"
        rendered = cli(f"helm template eu {SOURCE} --set {REQUIRED},{values}")
        # The last two are the hook.
        assert re.findall(r"^kind: (\w+)", rendered, re.MULTILINE) == [
            "PodDisruptionBudget",
            "Service",
            "StatefulSet",
            "Service",
            "Job",
        ]
        assert "--url=https://flags.example.com" in rendered
        assert "sessionAffinity: ClientIP" in rendered
        assert "operator.token" not in rendered and "pennon-token" not in rendered

    def test_labels_cannot_change_what_is_selected(self):
        values = r"podLabels.app\.kubernetes\.io/name=other"
        line = f"helm template pennon {SOURCE} --set {REQUIRED},{values}"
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
        cli(f"helm lint --strict {SOURCE} --set {REQUIRED}")
        cli(f"helm lint --strict {SOURCE} --set image=pennon:test")

    def test_proxy_and_private_ca(self):
        line = f"helm template pennon {SOURCE} -s templates/nodes.yaml --set {REQUIRED}"
        plain = cli(line)
        assert "PROXY" not in plain and "outbound-ca" not in plain
        rendered = cli(f"{line},proxySecret=p,noProxy=corp.example,outboundCaSecret=c")
        assert rendered.count('secretKeyRef: {name: "p", key: url}') == 4
        assert '{name: "NO_PROXY", value: "cluster.local,corp.example"}' in rendered
        assert "mountPath: /etc/pennon/outbound-ca," in rendered
        assert "--outbound-ca-file=/etc/pennon/outbound-ca/ca.crt" in rendered

    def test_relays_get_the_proxy_and_the_private_ca(self):
        values = (
            "relays.replicas=2,relays.tokenSecret=r,proxySecret=p,outboundCaSecret=c"
        )
        line = f"helm template pennon {SOURCE} -s templates/relays.yaml"
        rendered = cli(f"{line} --set {REQUIRED},{values}")
        assert rendered.count('secretKeyRef: {name: "p", key: url}') == 2
        assert '{name: "NO_PROXY", value: "cluster.local"}' in rendered
        assert "mountPath: /etc/pennon/outbound-ca," in rendered
        assert "--outbound-ca-file=/etc/pennon/outbound-ca/ca.crt" in rendered

    def test_an_upgrade_checks_several_relays_unless_it_may_be_degraded(self):
        line = f"helm template pennon {SOURCE} --set {REQUIRED},relays.tokenSecret=r"
        for values, is_checked in {
            "relays.replicas=2": True,
            "relays.replicas=1": False,
            "relays.replicas=0": False,
            "relays.replicas=2,allowDegradedUpgrade=true": False,
        }.items():
            assert ("pennon-check-relays" in cli(f"{line},{values}")) == is_checked

    def test_bad_values_are_named(self, subtests):
        for values, error in {
            "image=": "image is required",
            "tokenSecret=": "tokenSecret is required",
            "tlsSecret=": "tlsSecret is required",
            "tlsSecret=,relays.upstream=u,relays.tokenSecret=r": "tlsSecret is required with relays.upstream",
            "tlsNames={flags.example.com}": "only to the chart's own certificate",
            "tlsNames={flags.example.com:7400}": "'/tlsNames/0'",
            "service.type=Ingress": "'/service/type'",
            "extraObjects[0].kind=Ingress": "'/extraObjects/0'",
            "voters=4": "'/voters': value must be one of 3, 5, 7, 9",
            "replicas=5": "'replicas' not allowed",
            "learners=-1": "'/learners': minimum",
            "removeAfter=4s": "removeAfter must be a duration of at least 5s",
            "backup.keep=0": "'/backup/keep': minimum",
            "readinessPath=/ready": "'/readinessPath': value must be one of",
            "storage.size=10": "'/storage/size'",
        }.items():
            with subtests.test(values):
                line = f"helm template pennon {SOURCE} --set {REQUIRED},{values}"
                assert error in cli(line, code=1)
        error = cli(f"helm template my.flags {SOURCE} --set {REQUIRED}", code=1)
        assert "the release name is part of DNS names" in error
