"""The chart's check of the relays, with a hosts file in the place of the cluster's DNS."""

import os

import pytest
from rig.processes import ROOT, run

SCRIPT = ROOT / "node/deploy/helm/files/check-relays.sh"


@pytest.mark.parametrize(("ready", "code"), [(0, 0), (1, 1), (2, 0), (5, 0)])
def test_it_fails_only_while_one_relay_is_ready(tmp_path, ready, code):
    lines = [f"127.0.1.{n + 1} ready.invalid\n" for n in range(ready)]
    (tmp_path / "hosts").write_text("".join(lines))
    (tmp_path / "nsswitch.conf").write_text("hosts: files\n")
    variables = {
        "PATH": os.environ["PATH"],
        "RESOLV_MULTI": "on",
        "SERVICE": "ready.invalid",
        "DEADLINE_SECONDS": "1",
    }
    line = f"""mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf
        exec bash {SCRIPT}"""
    namespace = ["unshare", "--map-root-user", "--mount", "--net"]
    done = run(*namespace, "sh", "-ec", line, cwd=tmp_path, env=variables, codes=[code])
    assert ("allowDegradedUpgrade" in done.stderr) == (code == 1)
