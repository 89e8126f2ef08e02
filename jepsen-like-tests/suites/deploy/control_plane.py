"""etcd, kube-apiserver and kube-controller-manager on loopback."""

import contextlib
import json
import secrets
import ssl
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from rig.processes import LOGS, PENNON, Server, run, until

DIRECTORY = Path("/run/kubernetes")
KUBECONFIG = DIRECTORY / "config"
SERVER = "https://127.0.0.1:6443"
TOKEN = secrets.token_hex(16)

ETCD = "etcd --data-dir=etcd --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379"
API_SERVER = """kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1
    --advertise-address=10.0.0.254 --service-cluster-ip-range=10.1.0.0/24 --token-auth-file=tokens.csv
    --tls-cert-file=node.pem --tls-private-key-file=node.key --service-account-issuer=https://127.0.0.1
    --service-account-key-file=node.pem --service-account-signing-key-file=node.key"""
CONTROLLERS = """kube-controller-manager --kubeconfig=config --leader-elect=false --secure-port=0
    --controllers=statefulset,job,disruption,endpoint,serviceaccount,pvc-protection,garbagecollector"""


def api(path: str, method: str = "GET", body: Any = None) -> Any:
    kind = "merge-patch+json" if method == "PATCH" else "json"
    request = urllib.request.Request(
        SERVER + path,
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"},
        method=method,
    )
    context = ssl.create_default_context(cafile=DIRECTORY / "ca.pem")
    with urllib.request.urlopen(request, timeout=60, context=context) as response:
        return json.load(response)


def server(line: str) -> Server:
    command = line.split()
    return Server(LOGS / f"{command[0]}.log", *command, cwd=DIRECTORY)


@contextlib.contextmanager
def control_plane() -> Iterator[None]:
    run(PENNON, "tls", "create", "--dir", DIRECTORY, "127.0.0.1")
    (DIRECTORY / "tokens.csv").write_text(f"{TOKEN},admin,1,system:masters\n")
    for line in [
        f"set-cluster test --server={SERVER} --certificate-authority={DIRECTORY}/ca.pem",
        f"set-credentials admin --token={TOKEN}",
        "set-context test --cluster=test --user=admin --namespace=flags",
        "use-context test",
    ]:
        run("kubectl", "config", f"--kubeconfig={KUBECONFIG}", *line.split())
    with server(ETCD), server(API_SERVER):
        until(lambda: api("/api/v1/namespaces/default")["kind"], "Namespace")
        with server(CONTROLLERS):
            yield
