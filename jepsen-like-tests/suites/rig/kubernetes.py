"""A real kube-apiserver on loopback, as the issuer of service account tokens."""

import contextlib
import json
import ssl
import urllib.request
from pathlib import Path
from typing import Any

from rig.processes import PENNON, ROOT, WORK, Server, free_addresses, run, until

BIN = WORK / "kubernetes/bin"
ISSUER = "https://kubernetes.default.svc.cluster.local"
ACCOUNTS = "api/v1/namespaces/default/serviceaccounts"


def project(path: Path, text: str) -> None:
    """Replaces a file as the kubelet does, by swapping a symbolic link."""
    count = len(list(path.parent.glob(f"{path.name}.*")))
    data = path.with_suffix(f".{count}")
    data.write_text(text)
    link = path.with_suffix(".link")
    link.symlink_to(data)
    link.replace(path)


class ApiServer:
    """Runs in `folder` until `stack` closes."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path) -> None:
        run(ROOT / "scripts/install", "kubernetes")
        folder.mkdir()
        self.folder = folder
        self.address, etcd, peer = free_addresses(3)
        self.url = f"https://{self.address}"
        self.ca_file = folder / "ca.pem"
        run(PENNON, "tls", "create", "--dir", folder, "127.0.0.1")
        (folder / "users.csv").write_text("admin-secret,admin,1,system:masters\n")
        self.replace_key()
        line = f"""--listen-client-urls http://{etcd} --advertise-client-urls http://{etcd}
            --listen-peer-urls http://{peer} --unsafe-no-fsync"""
        store = Server(folder / "etcd.log", BIN / "etcd", *line.split())
        stack.enter_context(store).wait_for(etcd)
        line = f"""--etcd-servers http://{etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1
            --secure-port {self.address.split(":")[1]} --endpoint-reconciler-type none
            --tls-cert-file node.pem --tls-private-key-file node.key --token-auth-file users.csv
            --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer {ISSUER}
            --service-account-key-file accounts.key --service-account-signing-key-file accounts.key"""
        log = folder / "api.log"
        self.server = Server(log, BIN / "kube-apiserver", *line.split())
        stack.enter_context(self.server)
        self.wait()

    def replace_key(self) -> None:
        """From its next start, it signs with a new key, and no longer lists the old one."""
        run("openssl", "genrsa", "-out", self.folder / "accounts.key", "2048")

    def wait(self) -> None:
        self.server.wait_for(self.address)
        until(lambda: self.request("readyz"), b"ok")

    def request(self, path: str, body: Any = None) -> bytes:
        context = ssl.create_default_context(cafile=self.ca_file)
        direct = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=context),
        )
        request = urllib.request.Request(
            f"{self.url}/{path}",
            None if body is None else json.dumps(body).encode(),
            {
                "Authorization": "Bearer admin-secret",
                "Content-Type": "application/json",
            },
        )
        with direct.open(request, timeout=60) as response:
            return bytes(response.read())

    def create_account(self, name: str) -> None:
        until(lambda: self.request(ACCOUNTS, {"metadata": {"name": name}}))

    def token(self, account: str, *audiences: str) -> str:
        """What the kubelet would project. Without an audience, it is for the API server."""
        request = {"spec": {"audiences": audiences, "expirationSeconds": 3600}}
        issued = json.loads(self.request(f"{ACCOUNTS}/{account}/token", request))
        return str(issued["status"]["token"])
