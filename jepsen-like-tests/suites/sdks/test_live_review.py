"""Live reviews with the clients of five languages, OFREP callers, a relay and a web page."""

import contextlib
import http.client
import json
import os
import random
import shlex
import shutil
import subprocess
from collections import Counter

import pytest
from rig.cluster import Cluster
from rig.documents import BOOLEAN, ON, put, when
from rig.processes import WORK, free_addresses, until
from rig.relay import relay
from rig.review import Review

each_language = pytest.mark.parametrize(
    "connect", ["rust", "python", "node", "golang", "java"], indirect=True
)

NOBODY = ON | {"default": {"variant": "off"}}
GERMANS = when("country", "in", "DE")
MISTYPED = when("contry", "in", "DE")
ADA = ("ada", {"country": "DE"})
BOB = ("bob", {"country": "US"})
# Every review also changes these flags. Their reads show how far a process is, and leave the counts of `f` alone.
MARKERS = ["begin", "end"]


def create_flags(cluster, policy=GERMANS):
    cluster.flag("f", policy)
    for marker in MARKERS:
        cluster.flag(marker)


def service_token(cluster, service, kind="server"):
    if "PENNON_TOKEN" not in cluster.environ:
        cluster.token(kind)
    return cluster.cli(
        f"token create --kind {kind} -e production --service {service} --ack applied"
    )


def synchronize(review, readers, marker):
    """Returns once each reader has the proposal, and has reported its earlier reads."""

    def counted():
        for reader in readers.values():
            assert reader.is_enabled(marker, *ADA)
        return review.counted(marker)

    until(counted, set(readers))


@contextlib.contextmanager
def reviewing(cluster, policy, readers):
    markers = [put("policy", marker, NOBODY) for marker in MARKERS]
    with Review(cluster, put("policy", "f", policy), *markers) as review:
        synchronize(review, readers, "begin")
        yield review


def counts(line):
    """Reads by (before, after), and by (attribute, problem)."""
    found = Counter()
    for result in line["results"]:
        assert result["moved"] == (result["before"] != result["after"])
        found[result["before"], result["after"]] += result["reads"]
    assert line["reads"] == found.total()
    for attribute in line["attributes"]:
        problem = "missing" if attribute["missing"] else "wrong type"
        found[attribute["name"], problem] += attribute["reads"]
    return found


def counts_by_service(review, flag="f", bulk=False):
    return {name: counts(line) for name, line in review.lines(flag, bulk).items()}


class OfrepCaller:
    def __init__(self, address, token, environment="production"):
        self.address = address
        self.path = f"/v1/environments/{environment}/ofrep/v1/evaluate/flags"
        self.headers = {
            "Authorization": f"Bearer {token}",
            "Content-Type": "application/json",
        }

    def post(self, path, key, attributes):
        body = json.dumps({"context": {"targetingKey": key} | attributes})
        with contextlib.closing(http.client.HTTPConnection(self.address)) as connection:
            connection.request("POST", path, body, self.headers)
            response = connection.getresponse()
            assert response.status == 200, response.read()
            return json.load(response)

    def is_enabled(self, flag, *subject):
        return self.post(f"{self.path}/{flag}", *subject)["value"]

    def all_flags(self, *subject):
        return {one["key"]: one for one in self.post(self.path, *subject)["flags"]}


def make_subject(number):
    chance = random.Random(number)
    choices = {
        "plan": ["trial", "pro", "pro"],
        "country": ["DE", "DE", "AT", "US", "US", None],
        "email": ["a@example.com", "a@example.org", "a@shop.test", 42, None],
    }
    chosen = {name: chance.choice(values) for name, values in choices.items()}
    return f"user-{number}", {name: value for name, value in chosen.items() if value}


# Too few to be sampled, however fast they are read.
SUBJECTS = [make_subject(number) for number in range(200)]
TRIAL_RULE = when("plan", "in", "trial")["rules"][0] | {"serve": {"variant": "off"}}
SERVED = GERMANS | {"rules": [TRIAL_RULE, *GERMANS["rules"]]}
# Each edit, and the attribute of its new condition, with that condition's place.
EDITS = {
    "intended": ("rule add f --when 'email ends_with @example.com' --serve on", "email", "rule 3"),
    "too-wide": ("rule add f --when 'email contains example' --serve on", "email", "rule 3"),
    "first-removed": ("rule remove f 1", None, None),
    "reordered": ("rule move f 2 --to 1", None, None),
    "second-removed": ("rule remove f 2", None, None),
    "mistyped": ("rule edit f 2 --when 'contry in DE, AT'", "contry", "rule 2"),
    "wrong-case": ("rule edit f 2 --when 'country in de, at'", "country", "rule 2"),
    "negated": ("rule edit f 2 --when 'country not in DE'", "country", "rule 2"),
    "unsent-unit": ("flag rollout f on=50 --bucket-by org_id", "org_id", "the default rule"),
}  # fmt: skip


def served(attributes):
    is_on = attributes["plan"] != "trial" and attributes.get("country") == "DE"
    return "on" if is_on else "off"


def expected_counts(subjects, edited, attribute, place):
    """`edited` has each subject's variant after the edit."""
    expected = Counter()
    for key, attributes in subjects:
        expected[served(attributes), edited[key]] += 1
        if attribute is None or attributes["plan"] == "trial":
            continue
        if place != "rule 2" and attributes.get("country") == "DE":
            continue
        if attribute not in attributes:
            expected[attribute, "missing"] += 1
        elif not isinstance(attributes[attribute], str):
            expected[attribute, "wrong type"] += 1
    return expected


@pytest.fixture(scope="module")
def fleet(tmp_path_factory, all_client_types):
    """Three nodes, and their readers by service."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path_factory.mktemp("live"), 3))
        cluster.write(put("environment", "staging", {}))
        create_flags(cluster, SERVED)
        remote = ["ofrep", "relayed-ofrep"]
        services = [*all_client_types, "relayed-client", *remote]
        tokens = {name: service_token(cluster, name) for name in services}
        server, address = relay(cluster, "edge", cluster.token("relay"))
        stack.enter_context(server)
        readers = {
            "ofrep": OfrepCaller(cluster.apis["n2"], tokens["ofrep"]),
            "relayed-ofrep": OfrepCaller(address, tokens["relayed-ofrep"]),
        }

        def add(service, language, url):
            readers[service] = all_client_types[language](
                [url],
                environment="production",
                token=tokens[service],
                connect_timeout=90,
            )
            stack.callback(readers[service].close)

        for number, language in enumerate(all_client_types):
            add(language, language, cluster.urls[number % 3])
        add("relayed-client", "golang", f"http://{address}")
        yield cluster, readers


def apply_in_staging(cluster, command):
    """Returns the edited policy, and the variant that it gives each subject."""
    cluster.write(put("policy", "f", SERVED, "staging"))
    cluster.cli("", *shlex.split(f"{command} -e staging --yes --ack applied"))
    caller = OfrepCaller(cluster.apis["n1"], cluster.environ["PENNON_TOKEN"], "staging")
    variants = {
        key: caller.all_flags(key, attributes)["f"]["variant"]
        for key, attributes in SUBJECTS
    }
    return cluster.call("environments/staging/policies/f")["value"], variants


@pytest.mark.parametrize("edit", EDITS)
def test_counts_equal_those_of_evaluating_both_policies(fleet, edit):
    cluster, readers = fleet
    command, attribute, place = EDITS[edit]
    policy, edited = apply_in_staging(cluster, command)
    # Each line has other subjects, so that a count on the wrong line shows.
    single = {name: SUBJECTS[n:] for n, name in enumerate(readers)}
    in_bulk = {name: SUBJECTS[: 50 + n] for n, name in enumerate(readers)}

    with reviewing(cluster, policy, readers) as review:
        for name, reader in readers.items():
            for key, attributes in single[name]:
                is_on = reader.is_enabled("f", key, attributes)
                assert is_on == (served(attributes) == "on"), (name, key)
            for key, attributes in in_bulk[name]:
                variant = reader.all_flags(key, attributes)["f"]["variant"]
                assert variant == served(attributes), (name, key)
        synchronize(review, readers, "end")
        for bulk, subjects in [(False, single), (True, in_bulk)]:
            expected = {
                name: expected_counts(subjects[name], edited, attribute, place)
                for name in readers
            }
            until(lambda bulk=bulk: counts_by_service(review, bulk=bulk), expected)
        lines = review.lines("f")

    print(lines["ofrep"]["summary"])
    for name, line in lines.items():
        moved = sum(served(one) != edited[key] for key, one in single[name])
        assert (moved == 0) == (edit == "unsent-unit")
        assert line["moved_percent"] == pytest.approx(100 * moved / len(single[name]))
        assert line["processes"] == (0 if "ofrep" in name else 1)
        assert all(one["needed_by"] == place for one in line["attributes"])


@pytest.mark.core
@each_language
def test_a_client_counts_a_proposal_and_serves_the_old_result(cluster, connect):
    create_flags(cluster)
    client = connect(cluster.urls, token=service_token(cluster, "shop"))
    with reviewing(cluster, MISTYPED, {"shop": client}) as review:
        results = [client.is_enabled("f", *subject) for subject in (ADA, ADA, BOB)]
        assert results == [True, True, False]
        synchronize(review, {"shop": client}, "end")
        expected = {("on", "off"): 2, ("off", "off"): 1, ("contry", "missing"): 3}
        until(lambda: counts_by_service(review), {"shop": expected})


@each_language
def test_a_client_that_turned_reviews_off_is_not_covered(cluster, connect):
    create_flags(cluster)
    options = {"token": service_token(cluster, "private"), "live_review": False}
    # Closing reports the read at once, which makes the service a known reader.
    earlier = connect(cluster.urls, **options)
    assert earlier.is_enabled("f", *ADA)
    earlier.close()
    client = connect(cluster.urls, **options)
    others = {"shop": connect(cluster.urls, token=service_token(cluster, "shop"))}
    with reviewing(cluster, MISTYPED, others) as review:
        assert client.is_enabled("f", *ADA)
        synchronize(review, others, "end")
        until(
            lambda: review.not_covered("f"),
            {"private": "turned off or unsupported in the client"},
        )


def test_a_kill_switch_reaches_every_reader_during_a_review(fleet):
    cluster, readers = fleet
    subject = ("ada", {"plan": "pro", "country": "DE"})

    def results():
        return {reader.is_enabled("f", *subject) for reader in readers.values()}

    try:
        with reviewing(cluster, ON, readers) as review:
            assert results() == {True}
            before = {name: {("on", "on"): 1} for name in readers}
            until(lambda: counts_by_service(review), before)
            assert cluster.disable("f") == (6, 6)
            assert results() == {False}

            # The count starts again, and compares with the disabled flag.
            synchronize(review, readers, "end")
            assert results() == {False}
            until(lambda: review.counted("f"), set(readers))
            for name, found in counts_by_service(review).items():
                assert set(found) == {("off", "on")}, name
    finally:
        cluster.write(put("policy", "f", SERVED), ack="delivered")


@each_language
def test_a_cache_written_during_a_review_serves_the_old_result(
    cluster, connect, tmp_path
):
    create_flags(cluster)
    cache = tmp_path / "cache"
    token = service_token(cluster, "shop")
    client = connect(cluster.urls, token=token, cache_file=str(cache))
    with reviewing(cluster, when("country", "in", "US"), {"shop": client}) as review:
        # This flag proves that the file was written while the client had the proposal.
        later = [put("flag", "later", BOOLEAN), put("policy", "later", ON)]
        cluster.write(*later, ack="delivered")
        synchronize(review, {"shop": client}, "end")
        client.close()
    nowhere = [f"http://{free_addresses(1)[0]}"]
    alone = connect(nowhere, token=token, cache_file=str(cache))
    assert alone.is_enabled("later", *ADA)
    assert alone.is_enabled("f", *ADA)
    assert not alone.is_enabled("f", *BOB)


@pytest.mark.client(name="node")
def test_the_reads_of_web_pages_are_counted(tmp_path):
    flag = "checkout.new-ui"
    port = free_addresses(1)[0].split(":")[1]
    with contextlib.ExitStack() as stack:
        options = f"--cors-origin http://localhost:{port}"
        cluster = stack.enter_context(Cluster(tmp_path, options=options))
        variables = {
            "NODE_URL": cluster.urls[0],
            "BROWSER_TOKEN": service_token(cluster, "site", "browser"),
            "ADMIN_TOKEN": cluster.environ["PENNON_TOKEN"],
            "CHROMIUM": os.environ.get("CHROMIUM") or shutil.which("chromium"),
            "PORT": port,
        }
        browser = subprocess.Popen(
            ["node", WORK / "sdks/visits.mjs"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | variables,
        )
        stack.enter_context(browser)
        assert browser.stdout.readline() == "ready\n"
        rules = when("subject_key", "in", "ada")["rules"] + MISTYPED["rules"]
        change = put("policy", flag, NOBODY | {"rules": rules})
        review = stack.enter_context(Review(cluster, change))
        for user in ("ada", "bob", "eve"):
            print(user, file=browser.stdin, flush=True)
            assert browser.stdout.readline() == "New checkout\n"
        expected = {("on", "on"): 1, ("on", "off"): 2, ("contry", "missing"): 2}
        until(lambda: counts_by_service(review, flag), {"site": expected})
        assert "evaluated remotely" in review.lines(flag)["site"]["summary"]
