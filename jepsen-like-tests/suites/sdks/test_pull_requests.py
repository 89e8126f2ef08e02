"""Twenty model-labelled pull requests against `--max-moved 5%`, with readers of unequal traffic."""

import contextlib
import json
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig.cluster import Cluster
from rig.documents import BOOLEAN, OFF, ON, put, when
from rig.processes import until

NOBODY = ON | {"default": {"variant": "off"}}
COUNTRIES = {"US": 55, "DE": 30, "FR": 14, "LU": 1}
SMALL_COUNTRY = when("country", "in", "LU")
CUSTOMER = NOBODY | {"targets": [{"variant": "on", "subjects": ["user-7"]}]}
BETA_RULE = {
    "when": [{"op": "in_segment", "values": ["beta"]}],
    "serve": {"variant": "on"},
}
TYPO_RULE = when("paln", "in", "free")["rules"][0] | {"serve": {"variant": "off"}}
# Requests a second. The job has ended.
RATES = {"shop": 25, "search": 3, "web": 1, "function": 0.5, "admin": 0.2}


def split(percent):
    shares = {"on": percent, "off": 100 - percent}
    weights = [{"variant": name, "weight": share} for name, share in shares.items()]
    return ON | {"default": {"rollout": {"weights": weights}}}


def timeout(ms):
    return {"type": "number", "variants": {"on": ms, "off": 500}}


FLAG = "flags/{}.json"
POLICY = "environments/production/policies/{}.json"
# By flag: its readers, its policy, and the fields that the pull request sets in each file.
HARMLESS = {
    "description": ("shop", ON, {FLAG: {"description": "The new cart"}}),
    "new-disabled": ("", None, {FLAG: BOOLEAN, POLICY: OFF}),
    "staff-only": ("shop", NOBODY, {POLICY: when("email", "ends_with", "@staff.test")}),
    "small-country": ("shop", NOBODY, {POLICY: SMALL_COUNTRY}),
    "staging": ("shop", NOBODY, {"environments/staging/policies/{}.json": ON}),
    "one-to-three": ("search", split(1), {POLICY: split(3)}),
    "three-users": ("shop admin", NOBODY | {"rules": [BETA_RULE]},
                    {"environments/production/segments/beta.json": {"included": ["user-1", "user-2", "user-3"]}}),
    "customer-beside-job": ("shop job", NOBODY, {POLICY: CUSTOMER}),
    "customer-in-admin": ("admin", NOBODY, {POLICY: CUSTOMER}),
    "customer-rarely-read": ("job", NOBODY, {POLICY: CUSTOMER}),
    "country-on-pages": ("web", NOBODY, {POLICY: SMALL_COUNTRY}),
    "one-to-two": ("shop function", split(1), {POLICY: split(2)}),
    "archive-unused": ("", ON, {FLAG: {"archived": True}}),
    "ten-to-25": ("shop", split(10), {POLICY: split(25)}),
    "timeout": ("shop", ON, {FLAG: timeout(900)}),
}  # fmt: skip
MISTAKES = {
    "lower-case": ("shop", when("country", "in", "DE", "FR"), {POLICY: when("country", "in", "de", "fr")}),
    "swapped-weights": ("admin", split(10), {POLICY: split(90)}),
    "archive-used": ("shop", ON, {FLAG: {"archived": True}}),
    "mistyped": ("shop admin", ON, {POLICY: {"rules": [TYPO_RULE]}}),
    "disabled": ("shop", ON, {POLICY: OFF}),
}  # fmt: skip
ALL = HARMLESS | MISTAKES
INTENDED = ["ten-to-25", "timeout"]


def flags_of(service):
    return [flag for flag, (readers, *_) in ALL.items() if service in readers.split()]


def visit(cluster, service, client, chance):
    key = f"user-{chance.randrange(100_000)}"
    country = chance.choices(list(COUNTRIES), list(COUNTRIES.values()))[0]
    attributes = {"country": country, "plan": "pro", "email": f"{key}@example.com"}
    if client:
        for flag in flags_of(service):
            client.details(flag, key, attributes)
        return

    def post(path, **fields):
        body = {"context": {"targetingKey": key} | attributes} | fields
        headers = {"pennon-service": service, "pennon-usage": "2"}
        with contextlib.closing(cluster.connect()) as connection:
            path = f"/v1/environments/production/{path}"
            headers["content-type"] = "application/json"
            connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            assert response.status < 300, response.read()

    for flag in flags_of(service):
        if service == "function":
            post(f"ofrep/v1/evaluate/flags/{flag}")
        else:
            # The two requests of a page that reports its reads.
            post("ofrep/v1/evaluate/flags")
            count = {"flag": flag, "result": "variant", "name": "off", "count": 1}
            post("page-reports", events=[], counts=[count])


@pytest.fixture
def company(tmp_path, all_client_types):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path))
        cluster.write(put("environment", "staging", {}), put("segment", "beta", {}))
        for flag, (_, policy, _) in ALL.items():
            if policy:
                cluster.flag(flag, policy, **timeout(800) if flag == "timeout" else {})
        cluster.cli("export -f", tmp_path / "main")
        languages = {"shop": "python", "search": "golang", "admin": "node"}
        clients = {}
        for service, language in (languages | {"job": "python"}).items():
            clients[service] = all_client_types[language](
                cluster.urls,
                environment="production",
                service=service,
                connect_timeout=90,
            )
            stack.callback(clients[service].close)
        visit(cluster, "job", clients["job"], random.Random(0))
        clients["job"].close()
        stopped = threading.Event()

        def serve(service):
            chance = random.Random(service)
            while not stopped.wait(1 / RATES[service]):
                visit(cluster, service, clients.get(service), chance)

        pool = stack.enter_context(ThreadPoolExecutor(len(RATES)))
        running = pool.map(serve, RATES)
        stack.callback(list, running)
        stack.callback(stopped.set)
        usage = "environments/production/usage"
        until(lambda: "shop" in json.dumps(cluster.call(usage)), True)
        yield cluster


def check(cluster, folder, flag, limit="5%"):
    """Returns the exit code and the comment."""
    branch = shutil.copytree(folder / "main", folder / f"{flag}-{limit}")
    for name, fields in ALL[flag][2].items():
        path = branch / name.format(flag)
        path.parent.mkdir(exist_ok=True)
        old = json.loads(path.read_text()) if path.exists() else {}
        path.write_text(json.dumps(old | fields))
    line = f"apply --dry-run --markdown --max-moved {limit} --live 30s"
    done = cluster.run(f"{line} --ignore-env staging -f", branch, codes=(0, 1, 7))
    return done.returncode, done.stdout


def test_harmless_changes_pass_and_mistakes_stop_or_lead_the_review(company, tmp_path):
    # An environment allows eight reviews, and each outlasts its command by five seconds. A gate can fail in three.
    with ThreadPoolExecutor(2) as pool:
        checks = pool.map(lambda flag: check(company, tmp_path, flag), ALL)
        raised = pool.map(lambda flag: check(company, tmp_path, flag, "100%"), INTENDED)
        results = dict(zip(ALL, checks, strict=True))
        assert [code for code, _ in raised] == [0, 0]
    for flag, (code, comment) in results.items():
        print(flag, code, comment, sep="\n")
        assert "no live review" not in comment
        assert ("\n  web " in comment) == (flag == "country-on-pages")
    assert [flag for flag in HARMLESS if results[flag][0]] == INTENDED
    assert [flag for flag in MISTAKES if not results[flag][0]] == ["disabled"]
    assert [flag for flag in ALL if results[flag][0] == 1] == ["archive-used"]
    _heading, sentence, *_ = results["disabled"][1].split("\n\n")
    assert sentence == "`Turns it off: everyone gets false.`"
