"""The Python and Node.js clients under faults, judged by the checkers of the Rust client."""

import subprocess

import pytest
from rig.processes import ROOT, WORK


@pytest.mark.chaos
def test_both_clients_keep_the_guarantees_under_faults():
    programs = [f"--program={WORK}/sdks/programs/{name}" for name in ("python", "node")]
    options = "--seconds 20 --nodes 3 --seed 1 --workload pairs,evaluations --nemesis kill-all,partition-clients,pause-majority"
    subprocess.run([ROOT / "scripts/chaos", *programs, *options.split()], check=True)
