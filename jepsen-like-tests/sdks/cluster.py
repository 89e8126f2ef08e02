"""Real nodes on loopback."""

import contextlib
import json
import os
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request

PENNON = os.environ["PENNON_BIN"]
BOOLEAN = {
    "type": "boolean",
    "variants": {"on": True, "off": False},
    "off_variant": "off",
}
ON = {"enabled": True, "default": {"variant": "on"}}
OFF = ON | {"enabled": False}


def free_addresses(count):
    with contextlib.ExitStack() as stack:
        servers = [
            stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            for _ in range(count)
        ]
        return [f"127.0.0.1:{server.getsockname()[1]}" for server in servers]


def until(condition):
    deadline = time.monotonic() + 60
    while True:
        try:
            if found := condition():
                return found
            assert time.monotonic() < deadline, "timed out"
        except OSError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.02)


def put(kind, key, value, environment="production"):
    scope = {"environment": environment} if kind in ("policy", "segment") else {}
    return {"op": "put", "kind": kind, "key": key, "value": value, **scope}


class Cluster(contextlib.AbstractContextManager):
    def __init__(self, folder, size=1, options=(), tls=False):
        self.folder, self.admin, self.ssl = folder, None, None
        addresses = free_addresses(2 * size)
        self.urls = [f"http{'s' * tls}://{one}" for one in addresses[:size]]
        self.environ = {"PENNON_URL": ",".join(self.urls)}
        if tls:
            self.cli("tls create 127.0.0.1 --dir .")
            self.environ["PENNON_CA_FILE"] = str(folder / "ca.pem")
            self.ssl = ssl.create_default_context(cafile=folder / "ca.pem")
            options = [*options, "--tls-cert", "node.pem", "--tls-key", "node.key"]
        self.commands = [
            [PENNON, "serve", "--name", f"n{n}", "--data", f"n{n}", "--log", "off"]
            + ["--listen", addresses[n], "--peer-listen", addresses[size + n]]
            + ["--join", ",".join(addresses[size:]), "--expect", str(size), *options]
            for n in range(size)
        ]
        self.nodes = {}

    def __enter__(self):
        try:
            self.start()
            until(lambda: self.call("cluster")["feature_level"] >= 7)
            self.write(put("environment", "production", {}))
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        for url, command in zip(self.urls, self.commands):
            if url not in self.nodes:
                self.nodes[url] = subprocess.Popen(command, cwd=self.folder)
        until(lambda: self.call("flags"))

    def kill(self, *urls):
        for url in urls or list(self.nodes):
            node = self.nodes.pop(url)
            node.kill()
            node.wait()

    def cli(self, line):
        return subprocess.check_output(
            [PENNON, *line.split()], cwd=self.folder, env=self.environ, text=True
        ).strip()

    def token(self, kind):
        """Also turns authentication on."""
        if not self.admin:
            self.admin = self.cli("token create --kind admin")
            self.environ["PENNON_TOKEN"] = self.admin
        return self.cli(f"token create --kind {kind} -e production")

    def call(self, path, body=None):
        headers = {"Content-Type": "application/json", "X-API-Key": self.admin or ""}
        data = None if body is None else json.dumps(body).encode()
        url = f"{next(iter(self.nodes))}/v1/{path}"
        try:
            request = urllib.request.Request(url, data, headers)
            with urllib.request.urlopen(request, context=self.ssl) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            raise OSError(error.read().decode()[:2000]) from None

    def write(self, *changes, ack="applied"):
        return self.call(f"changes?ack={ack}&timeout=60s", changes)

    def flag(self, key, policy=ON, **config):
        changes = put("flag", key, BOOLEAN | config), put("policy", key, policy)
        return self.write(*changes)["version"]

    def disable(self, key):
        """Returns the numbers of connected and acknowledging clients."""
        delivery = self.write(put("policy", key, OFF), ack="delivered")["delivery"]
        assert delivery["complete"], delivery
        return delivery["connected"], delivery["acknowledged"]

    def metric(self, key):
        self.cli(f"metric create {key} --kind conversion --ack applied")

    def events(self):
        return self.call("environments/production/events")["items"]
