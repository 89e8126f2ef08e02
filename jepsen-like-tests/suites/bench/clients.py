"""Times an evaluation beside other engines, then watches memory. Run it with `scripts/bench sdks`."""

import argparse
import json
import resource
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import ldclient
import pennon
from bench import workload
from ldclient.feature_store import InMemoryFeatureStore
from ldclient.versioned_data_kind import FEATURES
from openfeature.contrib.tools.flagd.core import FlagdCore
from openfeature.evaluation_context import EvaluationContext
from rig.cluster import Cluster
from rig.documents import put
from rig.processes import WORK
from yggdrasil_engine.engine import UnleashEngine


def python_engines(flags):
    """For each engine, the form in which it takes a subject, and an evaluation."""
    store = InMemoryFeatureStore()
    store.init({FEATURES: {"f": workload.launchdarkly()}})
    # In this mode the SDK reads its store and makes no request.
    config = ldclient.Config(
        "none", feature_store=store, use_ldd=True, send_events=False
    )
    darkly, unleash, flagd = ldclient.LDClient(config), UnleashEngine(), FlagdCore()
    unleash.take_state(json.dumps(workload.unleash()))
    flagd.set_flags(json.dumps(workload.flagd()))
    return {
        "Pennon": (lambda *s: s, lambda s: flags.is_enabled("f", s[0], s[1])),
        "LaunchDarkly": (
            lambda key, fields: {"kind": "user", "key": key, **fields},
            lambda s: darkly.variation("f", ldclient.Context.from_dict(s), None),
        ),
        "Unleash": (
            lambda key, fields: {
                "userId": key,
                "properties": {name: str(value) for name, value in fields.items()},
            },
            lambda s: unleash.is_enabled("f", s).is_enabled,
        ),
        "flagd": (
            lambda *s: s,
            lambda s: (
                flagd.resolve_boolean_value("f", False, EvaluationContext(*s)).value
            ),
        ),
    }


def time_python(engines, rounds):
    """Microseconds of CPU time per evaluation, for each engine and round."""
    times = {name: [] for name in engines}
    for _ in range(rounds):
        for name, (shape, evaluate) in engines.items():
            probed = [evaluate(shape(*probe)) for probe in workload.PROBES]
            assert probed == [False, True, True, True, True], (name, probed)
            subjects = [shape(*subject) for subject in workload.SUBJECTS] * 5
            began = time.thread_time()
            enabled = sum(map(evaluate, subjects))
            times[name].append((time.thread_time() - began) * 1e6 / len(subjects))
            assert 0.4 < enabled / len(subjects) < 0.6, (name, enabled)
    return times


def report(runtime, times):
    medians = {name: statistics.median(rounds) for name, rounds in times.items()}
    ratio = medians["Pennon"] / min(v for k, v in medians.items() if k != "Pennon")
    figures = ", ".join(f"{name} {value:.2f}" for name, value in medians.items())
    print(f"{runtime}, µs: {figures}; ratio to the fastest {ratio:.3f}")


def resident_mib(pid):
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * resource.getpagesize() / 2**20


def watch_memory(cluster, flags, node, deltas):
    """Both clients apply each delta, pin it, and make 1,000 evaluations."""
    policy = workload.pennon()
    flags.on_change(lambda _: None)
    for n in range(1, deltas + 1):
        policy["rules"][0]["when"][0]["values"] = ["IS", f"country-{n}"]
        version = cluster.write(put("policy", "f", policy))["version"]
        flags.wait_for(version)
        flags.pin().details("f", *workload.SUBJECTS[0])
        enabled = sum(flags.is_enabled("f", *subject) for subject in workload.SUBJECTS)
        assert node({"version": version}) == enabled
        if n % (deltas // 5) == 0 or n == deltas // 10:
            python, js = resident_mib("self"), resident_mib(node.pid)
            print(
                f"{n} deltas, {n * 1000} evaluations; resident MiB: "
                f"Python {python:.1f}, Node.js {js:.1f}"
            )


class Node:
    def __init__(self):
        command = ["node", WORK / "bench/clients.mjs"]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.pid = self.process.pid

    def __call__(self, message):
        print(json.dumps(message), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())


def main():
    parser = argparse.ArgumentParser(prog="scripts/bench sdks")
    parser.add_argument("--rounds", type=int, default=21)
    parser.add_argument("--deltas", type=int, default=10_000, help="0, or at least 10")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder)) as cluster:
        cluster.flag("f", workload.pennon())
        with pennon.Client(cluster.urls, environment="production") as flags:
            report("Python", time_python(python_engines(flags), options.rounds))
            node = Node()
            setup = {
                "urls": cluster.urls,
                "rounds": options.rounds,
                "subjects": workload.SUBJECTS,
                "probes": workload.PROBES,
                "launchdarkly": workload.launchdarkly(),
                "unleash": workload.unleash(),
                "flagd": workload.flagd(),
            }
            report("Node.js", node(setup))
            watch_memory(cluster, flags, node, options.deltas)
            node.process.communicate()


main()
