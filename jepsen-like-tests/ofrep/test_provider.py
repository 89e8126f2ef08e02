"""OpenFeature's own Python provider against three real nodes. Run it with scripts/ofrep."""

import contextlib
import json
import os
import socket
import subprocess
import tempfile
import time
import unittest

from openfeature import api
from openfeature.contrib.provider.ofrep import OFREPProvider
from openfeature.evaluation_context import EvaluationContext

PENNON = os.environ["PENNON_BIN"]


def free_addresses(count):
    with contextlib.ExitStack() as stack:
        servers = [
            stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            for _ in range(count)
        ]
        return [f"127.0.0.1:{server.getsockname()[1]}" for server in servers]


class ProviderTest(unittest.TestCase):
    def setUp(self):
        data = tempfile.TemporaryDirectory()
        self.addCleanup(data.cleanup)
        addresses = free_addresses(6)
        self.url, self.nodes = f"http://{addresses[0]}", []
        for n in range(3):
            options = f"--name n{n} --data n{n} --listen {addresses[n]} --peer-listen {addresses[3 + n]} --log off"
            node = subprocess.Popen(
                [PENNON, "serve", *options.split(), "--join", ",".join(addresses[3:])],
                cwd=data.name,
            )
            self.addCleanup(node.wait)
            self.addCleanup(node.kill)
            self.nodes.append(node)
        self.until(lambda: self.pennon("flag list", check=False).returncode == 0)
        self.pennon("env create production")
        api.set_provider_and_wait(
            OFREPProvider(f"{self.url}/v1/environments/production")
        )
        self.client = api.get_client()

    def pennon(self, line, *more, check=True):
        return subprocess.run(
            [PENNON, "--url", self.url, *line.split(), *more],
            check=check,
            capture_output=True,
        )

    def until(self, condition):
        deadline = time.monotonic() + 60
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.1)

    def test_a_kill_switch_stays_off_without_a_quorum(self):
        self.pennon("flag create checkout --type boolean")
        self.pennon("flag enable checkout -e production --ack applied")
        self.assertTrue(self.client.get_boolean_value("checkout", False))
        self.pennon("flag disable checkout -e production --ack applied")
        for node in self.nodes[1:]:
            node.kill()

        def is_off_and_stale():
            details = self.client.get_boolean_details("checkout", True)
            self.assertEqual((details.value, details.error_code), (False, None))
            return details.reason == "STALE"

        self.until(is_off_and_stale)

    def test_floats_and_nested_attributes(self):
        flag = {
            "type": "number",
            "variants": {"on": 0.5, "off": 0},
            "off_variant": "off",
        }
        rule = {
            "when": [{"attribute": "org.plan", "op": "in", "values": ["pro"]}],
            "serve": {"variant": "on"},
        }
        policy = {"enabled": True, "rules": [rule], "default": {"variant": "off"}}
        self.pennon("flag put rate --value", json.dumps(flag))
        self.pennon(
            "policy put rate -e production --ack applied --value", json.dumps(policy)
        )
        for plan, expected in [("pro", 0.5), ("free", 0.0)]:
            context = EvaluationContext("user-1", {"org": {"plan": plan}})
            self.assertEqual(
                self.client.get_float_value("rate", 9.0, context), expected
            )
