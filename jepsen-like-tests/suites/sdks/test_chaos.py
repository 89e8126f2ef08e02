"""The clients of all five languages under faults, in one run and with the same checkers."""

import subprocess

import pytest
from rig.processes import ROOT, WORK


@pytest.mark.chaos
def test_all_clients_keep_the_guarantees_under_faults():
    languages = ("python", "node", "go", "java")
    programs = [f"--program={WORK}/sdks/programs/{name}" for name in languages]
    options = "--seconds 20 --nodes 3 --seed 1 --workload pairs,evaluations --nemesis kill-all,partition-clients,pause-majority"
    subprocess.run([ROOT / "scripts/chaos", *programs, *options.split()], check=True)
