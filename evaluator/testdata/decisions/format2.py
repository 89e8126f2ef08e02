"""The theme for the constructs of state format 2."""

from extended import ExtendedDecider, bucket
from policies import on, rule
from theme import Theme

# Operator, values, options, matching attributes, other attributes.
CLAUSES = [
    (
        "in",
        ["Köln", "ΟΔΟΣ"],
        "ignore_case",
        ["KÖLN", "οδος", ["x", "köln"]],
        ["Koln", 1],
    ),
    (
        "ends_with",
        ["@Example.com"],
        "ignore_case",
        ["A@EXAMPLE.COM"],
        ["a@example.org"],
    ),
    ("matches", ["^qa-\\D$"], "ignore_case", ["QA-x"], ["qa-1"]),
    ("in", [42, "7", True], "lenient", ["42", "42.0", 7, "true"], ["07", " 42", 1, ""]),
    ("gt", ["10"], "lenient", ["11", 10.5], ["9", "inf", "NaN", True]),
    ("starts_with", ["49"], "lenient", [4930], [149]),
    (
        "after",
        ["2025-03-01"],
        "lenient",
        ["2025-03-02", "2025-03-01T01:01+0100"],
        ["2025-03-01", "2025-03-01T01:00:00+01", "2025-04-31"],
    ),
    ("after", ["2025-03-01T00:00:00Z"], "inclusive", [1740787200000], [1740787199999]),
    (
        "before",
        ["2025-03-01"],
        "lenient inclusive",
        ["2025-03-01"],
        ["2025-03-01 00:01"],
    ),
    (
        "semver_gte",
        ["24.04"],
        "lenient",
        ["24.4", "24.10", 25],
        ["22.04", "24.04-rc1", "noble"],
    ),
    ("semver_gt", ["2.1.0.999"], "lenient", ["2.1.0.1234"], ["2.1.0"]),
    ("contains", ["admin"], "whole_items", ["sysadmin", ["admin"]], [["sysadmin"]]),
    ("in", [], "", [], ["", 0]),
    ("matches", [], "", [], [""]),
    ("gt", [], "", [], [1]),
    ("after", [], "", [], [1]),
    ("semver_gt", [], "", [], ["1.0.0"]),
]
HALVES = [{"variant": "on", "weight": 50}, {"variant": "off", "weight": 50}]


def theme():
    t = Theme("format-2", "The constructs of state format 2.", ExtendedDecider)
    clauses(t)
    rollouts(t)
    config = {
        "type": "json",
        "variants": {"list": [1, "a"], "text": "a", "off": None},
        "off_variant": "off",
    }
    for name in config["variants"]:
        t.decide(
            t.flag(f"json-{name}", on(default={"variant": name}), config),
            f"{name} STATIC",
            "any JSON value; null is the caller's default",
        )
    for key, policy, outcome in [
        ("disabled", on(enabled=False), "STATIC"),
        ("other", on(), "STATIC"),
        ("listed", on(default={"variant": "on"}), "PREREQUISITE_FAILED"),
    ]:
        needs = {"flag": t.flag(key, policy), "variants": ["on"], "negate": True}
        t.decide(
            t.flag(f"not-{key}", on(prerequisites=[needs])),
            f"off {outcome}",
            "a negated prerequisite",
        )
    return t


def clauses(t):
    for n, (op, values, options, matching, others) in enumerate(CLAUSES):
        key = t.clause(f"{op}-{n}", op, values, **dict.fromkeys(options.split(), True))
        for outcome, attributes in [
            ("match", matching),
            ("no match", others),
            ("missing", [None]),
        ]:
            for value in attributes:
                t.row(key, outcome, options or "no values", a=value)
    key = t.clause("if-missing", "in", [1], if_missing=True)
    for flag in [key, key + "/negated"]:
        t.decide(flag, "on RULE_MATCH r", "if_missing is not negated")
    t.row(
        t.clause("now", "after", [5], "$now"),
        "match",
        "the time as an attribute",
        **{"$now": 6},
    )


def rollouts(t):
    for name in [
        "murmur3-v1",
        "launchdarkly",
        "unleash",
        "unleash-variant",
        "flagd-v3",
        "flagd-v3-value",
    ]:
        rollout = {
            "algorithm": name,
            "salt": "",
            "bucket_by": ["org.key", "subject_key"],
            "if_missing": "on",
            "weights": HALVES,
        }
        t.flag(name, on(default={"rollout": rollout}))
        for value, attributes in [
            ("acme", {"org.key": "acme"}),
            ("user-42", {"org.key": True}),
        ]:
            variant = "on" if bucket(name, "", value, 100) < 50 else "off"
            t.decide(
                name,
                f"{variant} SPLIT",
                "the first usable attribute is hashed",
                **attributes,
            )
        t.decide(
            name,
            "on SPLIT BUCKETING_KEY_MISSING",
            "if_missing names the variant",
            key="",
        )
    t.segment(
        "keyless",
        {"rules": [{"when": [], "rollout": {"share": 0, "of": 1, "if_missing": True}}]},
    )
    t.flag(
        "share", on(rules=[rule([{"op": "in_segment", "values": ["keyless"]}], "on")])
    )
    t.decide("share", "on RULE_MATCH rule-1", "if_missing in a segment", key="")
    t.decide("share", "off DEFAULT", "outside the share")
