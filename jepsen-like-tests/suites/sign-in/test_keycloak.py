"""Real Keycloak and tinyproxy on loopback. Only the proxy can resolve the names that end in .test."""

import contextlib
import html
import http.server
import json
import os
import re
import ssl
import subprocess
import threading
from types import SimpleNamespace

import pytest
import requests
from rig.cluster import Cluster
from rig.processes import PENNON, Server, free_addresses, run, until

PASSWORD = "pr0xy-password"
ADMINS = '[groups]\n"/platform" = { "*" = "admin" }'


def user(name, group, verified=True, email=None):
    return {
        "username": name,
        "enabled": True,
        "firstName": name,
        "lastName": "Test",
        "email": email or f"{name}@example.com",
        "emailVerified": verified,
        "groups": [group],
        "realmRoles": [f"{group}-role"],
        "credentials": [{"type": "password", "value": "password"}],
    }


def mapper(kind, claim):
    config = {"claim.name": claim, "id.token.claim": "true"}
    return {
        "name": claim,
        "protocol": "openid-connect",
        "protocolMapper": f"oidc-{kind}-mapper",
        "config": config | {"full.path": "true", "multivalued": "true"},
    }


REALM = {
    "realm": "company",
    "enabled": True,
    "groups": [{"name": "platform"}, {"name": "sales"}],
    "roles": {"realm": [{"name": "platform-role"}, {"name": "sales-role"}]},
    "users": [
        user("ada", "platform"),
        user("bob", "sales"),
        user("eve", "sales", verified=False, email="boss@example.com"),
    ],
    "clients": [
        {
            "clientId": "pennon",
            "secret": "client-secret",
            "redirectUris": ["http://127.0.0.1:*"],
            "protocolMappers": [
                mapper("group-membership", "groups"),
                mapper("usermodel-realm-role", "realm_access.roles"),
            ],
        }
    ],
}


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    run(PENNON, "tls", "create", "--dir", folder, "login.test", "hooks.test")
    return folder


@pytest.fixture(scope="module")
def keycloak(tmp_path_factory, tls):
    folder = tmp_path_factory.mktemp("keycloak")
    archive = os.environ["KEYCLOAK_ARCHIVE"]
    run("tar", "xf", archive, "--strip-components=1", cwd=folder)
    (folder / "data/import").mkdir(parents=True)
    (folder / "data/import/company-realm.json").write_text(json.dumps(REALM))
    plain, secure = (address.split(":")[1] for address in free_addresses(2))
    line = f"""bin/kc.sh start-dev --import-realm --http-host=127.0.0.1 --http-port={plain} --https-port={secure}
        --https-certificate-file={tls}/node.pem --https-certificate-key-file={tls}/node.key"""
    with Server(folder / "keycloak.log", *line.split()) as server:
        while "Listening on" not in server.log.read_text():
            with contextlib.suppress(subprocess.TimeoutExpired):
                server.process.wait(1)
            server.assert_running()
        yield SimpleNamespace(
            direct=f"http://127.0.0.1:{plain}/realms/company",
            proxied=f"https://login.test:{secure}/realms/company",
        )


@pytest.fixture
def proxy(tmp_path):
    (address,) = free_addresses(1)
    (tmp_path / "hosts").write_text("127.0.0.1 login.test hooks.test\n")
    (tmp_path / "proxy.conf").write_text(
        f"Listen 127.0.0.1\nPort {address.split(':')[1]}\nLogLevel Connect\nBasicAuth pennon {PASSWORD}\n"
    )
    script = "mount --bind hosts /etc/hosts && exec tinyproxy -d -c proxy.conf"
    command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script]
    with Server(tmp_path / "proxy.log", *command) as server:
        server.wait_for(address)
        server.url = f"http://pennon:{PASSWORD}@{address}"
        yield server


class Node(Cluster):
    """One node with variables in its environment."""

    def __init__(self, folder, options, variables=""):
        super().__init__(folder, options=options, admin="a" * 32)
        self.variables = variables

    def start(self, *names):
        super().start(*names, wrapper=f"/usr/bin/env {self.variables}")

    def log(self):
        return (self.folder / "n1.log").read_text()

    def login(self, account, **browsing):
        """Runs `pennon login`, fills in Keycloak's form, and returns the exit code and the output."""
        command = [PENNON, "login", "--no-browser", "--port", "0"]
        env = {"PENNON_URL": self.urls[0], "XDG_CONFIG_HOME": str(self.folder)}
        log = self.folder / "login.log"
        log.write_text("")
        with Server(log, *command, env=env) as login:
            until(lambda: "state=" in log.read_text() or login.process.poll())
            if url := re.search(r"http\S+state=\S+", log.read_text()):
                browse(url[0], account, **browsing)
            return login.process.wait(60), log.read_text()


def browse(url, account, **options):
    with requests.Session() as browser:
        browser.trust_env = False
        page = browser.get(url, **options)
        if form := re.search(r'action="([^"]+)"', page.text):
            # Browsers send secure cookies to loopback too.
            cookies = browser.cookies.get_dict()
            fields = {"username": account, "password": "password"}
            options |= {"cookies": cookies, "allow_redirects": False}
            done = browser.post(html.unescape(form[1]), fields, **options)
            # The command may exit before it has responded.
            with contextlib.suppress(requests.ConnectionError):
                browser.get(done.headers["location"])


def signing_in(folder, issuer, settings, options="", variables=""):
    (folder / "secret").write_text("client-secret\n")
    (folder / "oidc.toml").write_text(
        f'issuer = "{issuer}"\nclient-id = "pennon"\nclient-secret-file = "secret"\n{settings}'
    )
    return Node(folder, f"--oidc-file oidc.toml {options}", variables)


@pytest.mark.parametrize(
    "settings",
    [
        ADMINS,
        f'client-auth = "client_secret_post"\n{ADMINS}',
        'groups-claim = "realm_access.roles"\ngroups.platform-role."*" = "admin"',
        'emails."ada@example.com"."*" = "admin"',
    ],
    ids=["groups", "post", "nested", "address"],
)
def test_login(tmp_path, keycloak, settings):
    with signing_in(tmp_path, keycloak.direct, settings) as node:
        code, output = node.login("ada")
        assert code == 0, output
        assert "ada@example.com: admin in *" in output
        env = {"PENNON_URL": node.urls[0], "XDG_CONFIG_HOME": str(tmp_path)}
        run(PENNON, "flag", "create", "checkout", env=env)
        assert node.login("bob")[0] != 0


def test_a_refusal_names_the_groups_and_is_logged(tmp_path, keycloak):
    with signing_in(tmp_path, keycloak.direct, ADMINS) as node:
        code, output = node.login("bob")
        expected = 'no group of bob@example.com has a role here; ask an admin (received in "groups": "/sales")'
        assert code != 0 and expected in output
        assert f"sign-in refused: {expected}" in node.log()


def test_an_unverified_address_gets_no_role(tmp_path, keycloak):
    settings = """scopes = ["email"]\ngroups-claim = "email"\n[groups]
        "boss@example.com" = { "*" = "admin" }\n"ada@example.com" = { "*" = "admin" }"""
    with signing_in(tmp_path, keycloak.direct, settings) as node:
        code, output = node.login("eve")
        assert code != 0 and "has not verified" in output, output
        assert node.login("ada")[0] == 0


def test_login_through_a_proxy(tmp_path, keycloak, proxy, tls):
    options, variables = f"--outbound-ca-file {tls}/ca.pem", f"HTTPS_PROXY={proxy.url}"
    with signing_in(tmp_path, keycloak.proxied, ADMINS, options, variables) as node:
        browsing = {"proxies": {"https": proxy.url}, "verify": str(tls / "ca.pem")}
        code, output = node.login("ada", **browsing)
        assert code == 0, output
        assert "outbound https uses the proxy" in node.log()
        assert PASSWORD not in node.log()


def test_a_wrong_proxy_password_names_the_proxy_and_stays_secret(
    tmp_path, keycloak, proxy
):
    variables = f"HTTPS_PROXY={proxy.url.replace(PASSWORD, 'wrong-password')}"
    with signing_in(tmp_path, keycloak.proxied, ADMINS, "", variables) as node:
        code, output = node.login("ada")
        # tinyproxy answers with 401. The HTTP library names only a 407.
        assert code != 0 and re.search(r"\(HTTPS_PROXY\).*tunnel error", output)
        assert "wrong-password" not in output + node.log()


def test_a_loopback_provider_bypasses_the_proxy(tmp_path, keycloak, proxy):
    variables = f"HTTP_PROXY={proxy.url}"
    with signing_in(tmp_path, keycloak.direct, ADMINS, "", variables) as node:
        assert node.login("ada")[0] == 0
        assert "realms" not in proxy.log.read_text()


@contextlib.contextmanager
def receiver(tls):
    """Yields its port and the requests so far. It redirects /team/moved out of the allow-list."""
    received = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["content-length"]))
            received.append((self.path, self.headers))
            self.send_response(307 if self.path == "/team/moved" else 204)
            self.send_header("location", "/other")
            self.send_header("content-length", "0")
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(tls / "node.pem", tls / "node.key")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port, received
        server.shutdown()


@pytest.mark.parametrize("scheme", ["https", "http"])
def test_webhook_through_a_proxy(tmp_path, proxy, tls, scheme):
    with receiver(scheme == "https" and tls) as (port, received):
        origin = f"{scheme}://hooks.test:{port}"
        options = f"--webhook-allow {origin}/team --outbound-ca-file {tls}/ca.pem"
        with Node(tmp_path, options, f"{scheme}_proxy={proxy.url}") as node:
            for url in [f"{origin}/other", f"{scheme}://login.test:{port}/team"]:
                refused = node.run(f"webhook create no {url}", codes=range(1, 99))
                assert "--webhook-allow" in refused.stderr
            node.cli(f"webhook create chat {origin}/team/chat")
            node.cli(f"webhook create moved {origin}/team/moved")
            node.flag("checkout")
            until(lambda: "307" in node.log())
            until(lambda: {path for path, _ in received}, {"/team/chat", "/team/moved"})
    for _, headers in received:
        assert headers["user-agent"].startswith("pennon/")
        assert "webhook-signature" in headers and "proxy-authorization" not in headers
    assert ("CONNECT" if scheme == "https" else "POST") in proxy.log.read_text()
