"""One flag of five rules in each engine's language. Every timed subject reaches the last, a 50% split."""

# Attribute, value, and the operator in Pennon, LaunchDarkly, Unleash and flagd.
RULES = [
    ("country", ["NZ", "IS"], "in", "in", "IN", "in"),
    ("email", "@staff.example", "ends_with", "endsWith", "STR_ENDS_WITH", "ends_with"),
    ("app", "9.0.0", "semver_gt", "semVerGreaterThan", "SEMVER_GT", "sem_ver"),
    ("seats", 1000, "gt", "greaterThan", "NUM_GT", ">"),
    ("plan", ["pro", "team"], "in", "in", "IN", "in"),
]


def subject(n, **changed):
    attributes = {
        "country": ["DE", "FR", "US"][n % 3],
        "email": f"user-{n}@mail.example",
        "app": f"2.{n % 10}.1",
        "seats": n % 50,
        "plan": "pro",
        "beta": n % 2 == 0,
    }
    return f"user-{n}", attributes | changed


SUBJECTS = [subject(n) for n in range(1000)]
# No rule matches the first; each of the others matches one.
PROBES = [
    subject(0, plan="free", **changed)
    for changed in [
        {},
        {"country": "IS"},
        {"email": "a@staff.example"},
        {"app": "9.1.0"},
        {"seats": 1001},
    ]
]


def listed(value):
    return value if isinstance(value, list) else [value]


def pennon():
    rules = [
        {
            "when": [{"attribute": name, "op": op, "values": listed(value)}],
            "serve": {"variant": "on"},
        }
        for name, value, op, *_ in RULES
    ]
    weights = [{"variant": variant, "weight": 1} for variant in ("on", "off")]
    rules[-1]["serve"] = {"rollout": {"weights": weights}}
    return {"enabled": True, "rules": rules, "default": {"variant": "off"}}


def launchdarkly():
    rules = [
        {
            "id": name,
            "clauses": [{"attribute": name, "op": op, "values": listed(value)}],
            "variation": 0,
        }
        for name, value, _, op, *_ in RULES
    ]
    del rules[-1]["variation"]
    shares = [{"variation": n, "weight": 50_000} for n in range(2)]
    rules[-1]["rollout"] = {"variations": shares}
    return {
        "key": "f",
        "version": 1,
        "on": True,
        "salt": "f",
        "variations": [True, False],
        "offVariation": 1,
        "fallthrough": {"variation": 1},
        "rules": rules,
    }


def unleash():
    def strategy(name, value, op):
        is_list = op in ("IN", "STR_ENDS_WITH")
        operand = {"values": listed(value)} if is_list else {"value": str(value)}
        constraint = {"contextName": name, "operator": op, **operand}
        return {"name": "default", "parameters": {}, "constraints": [constraint]}

    strategies = [strategy(name, value, op) for name, value, _, _, op, _ in RULES]
    parameters = {"rollout": "50", "stickiness": "userId", "groupId": "f"}
    strategies[-1] |= {"name": "flexibleRollout", "parameters": parameters}
    feature = {"name": "f", "enabled": True, "strategies": strategies}
    return {"version": 2, "features": [feature]}


def flagd():
    branches = []
    for name, value, *_, op in RULES:
        operands = [">", value] if op == "sem_ver" else [value]
        branches += [{op: [{"var": name}, *operands]}, "on"]
    branches[-1] = {"fractional": [["on", 50], ["off", 50]]}
    flag = {
        "state": "ENABLED",
        "variants": {"on": True, "off": False},
        "defaultVariant": "off",
        "targeting": {"if": [*branches, "off"]},
    }
    return {"flags": {"f": flag}}
