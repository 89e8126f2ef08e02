"""Random flags in each vendor's format, and subjects that reach their rules."""

from random import choice, randint, random, randrange, sample

POOLS = {
    "email": ["a@example.com", "B@Example.com", "c@test.org", "qa-7@test.org", ""],
    "country": ["DE", "de", "US", "Österreich"],
    "seats": [0, 1, 5, 5.5, 100, -3],
    "version": ["1.0.0", "1.2.3", "1.2.9", "2.0.0-rc.1", "2.0.0", "10.1.0"],
    "since": [
        "2020-01-01T00:00:00Z",
        "2024-06-01T12:00:00+02:00",
        "2031-01-01T00:00:00Z",
    ],
}
PARTS = ["@example.com", "qa-", "b@", ".org"]
FLAGS = 40


def some(make, most, least=0):
    return [make() for _ in range(randint(least, most))]


def maybe(**fields):
    return {name: value for name, value in fields.items() if random() < 0.3}


def subject(n):
    attributes = {name: choice(pool) for name, pool in POOLS.items()} | {
        "team": f"team-{randrange(5000)}"
    }
    return f"user-{n}" if n % 10 else f"üser-用-{n}", {
        name: value for name, value in attributes.items() if random() < 0.85
    }


def keys(prefix="user"):
    return some(lambda: f"{prefix}-{randrange(40)}", 8, 1)


def split(total):
    low, high = sorted(
        [choice([0, randrange(total), randrange(total)]), randrange(total)]
    )
    return [low, high - low, total - high]


def comparison(**operators):
    name = choice(list(operators))
    return (
        name,
        choice(operators[name].split()),
        sample(PARTS if name == "email" else POOLS[name], randint(1, 2)),
    )


def launchdarkly():
    def clause():
        name, op, values = comparison(
            email="startsWith endsWith contains matches",
            country="in",
            seats="in lessThan lessThanOrEqual greaterThan greaterThanOrEqual",
            version="semVerEqual semVerLessThan semVerGreaterThan",
            since="before after",
        )
        if segments and random() < 0.2:
            op, values = "segmentMatch", [choice(list(segments))]
        return {
            "attribute": name,
            "op": op,
            "values": values,
            **maybe(negate=True, contextKind="org"),
        }

    def serve():
        shares = [
            {"variation": n, "weight": weight}
            for n, weight in enumerate(split(choice([100000, 90000])))
        ]
        rollout = {
            "variations": shares,
            **maybe(
                seed=randrange(999),
                bucketBy=choice(["team", "seats"]),
                contextKind="org",
                kind="experiment",
            ),
        }
        return {"rollout": rollout} if random() < 0.7 else {"variation": randrange(3)}

    def orgs():
        return {"contextKind": "org", "values": keys("org"), "variation": 2}

    flags, segments = {}, {}
    for n in range(8):
        rules = some(
            lambda: {
                "clauses": some(clause, 2),
                **maybe(
                    weight=randrange(100000), bucketBy="team", rolloutContextKind="org"
                ),
            },
            2,
        )
        segments[f"s{n}"] = {
            "key": f"s{n}",
            "version": 1,
            "salt": str(random()),
            "rules": rules,
            **maybe(
                included=keys(),
                excluded=keys(),
                includedContexts=[orgs()],
                excludedContexts=[orgs()],
            ),
        }
    for n in range(FLAGS):
        flags[f"f{n}"] = {
            "key": f"f{n}",
            "version": 1,
            "on": random() < 0.9,
            "salt": str(random()),
            "variations": choice([["a", "b", "c"], [[1], {"x": 2}, 3]]),
            "fallthrough": serve(),
            "rules": some(lambda: {"clauses": some(clause, 2, 1), **serve()}, 3),
            "targets": [{"variation": 1, "values": keys()}],
            **maybe(
                offVariation=0,
                contextTargets=sample(
                    [orgs(), {"contextKind": "user", "variation": 1, "values": []}], 2
                ),
                prerequisites=[{"key": f"f{randrange(n)}", "variation": 2}]
                if n
                else [],
            ),
        }
    return {"flags": flags, "segments": segments}


def unleash():
    def constraint():
        name, op, values = comparison(
            email="STR_CONTAINS STR_STARTS_WITH STR_ENDS_WITH REGEX",
            country="IN NOT_IN",
            seats="IN NUM_EQ NUM_LT NUM_LTE NUM_GT NUM_GTE",
            version="SEMVER_EQ SEMVER_LT SEMVER_GT",
            since="DATE_AFTER DATE_BEFORE",
        )
        return {
            "contextName": "currentTime" if name == "since" else name,
            "operator": op,
            "values": [*map(str, values)],
            "value": str(values[0]),
            **maybe(inverted=True, caseInsensitive=True),
        }

    def variants():
        return [
            {
                "name": name,
                "weight": weight,
                "stickiness": "default",
                **maybe(payload={"type": "string", "value": str(weight)}),
            }
            for name, weight in zip("abc", split(1000), strict=True)
        ]

    def strategy():
        stickiness, percent = (
            choice(["default", "userId", "team"]),
            str(choice([100, randrange(100), randrange(100)])),
        )
        name = choice(
            ["flexibleRollout"] * 5 + ["default", "userWithId", "gradualRolloutUserId"]
        )
        parameters = {
            "rollout": percent,
            "percentage": percent,
            "stickiness": stickiness,
            "groupId": f"g{randrange(99)}",
            "userIds": ",".join(keys()),
        }
        return {
            "name": name,
            "parameters": parameters,
            "constraints": some(constraint, 2),
            **maybe(
                segments=[randrange(4)],
                variants=variants() if name == "flexibleRollout" else [],
            ),
        }

    def feature(n):
        parent = {
            "feature": f"f{randrange(12)}",
            **choice([{}, {"enabled": False}, {"variants": ["a", "c"]}]),
        }
        own = variants()
        own[1] |= maybe(overrides=[{"contextName": "country", "values": ["US"]}])
        return {
            "name": f"f{n}",
            "enabled": random() < 0.9,
            "strategies": some(strategy, 3),
            **maybe(variants=own, dependencies=[parent] if n >= 12 else []),
        }

    return {
        "version": 2,
        "features": [*map(feature, range(FLAGS))],
        "segments": [
            {"id": n, "constraints": some(constraint, 2, 1)} for n in range(4)
        ],
    }


def flagd():
    def condition(depth):
        if depth and random() < 0.4:
            op = choice(["and", "or", "!"])
            return {op: [condition(depth - 1) for _ in range(1 if op == "!" else 2)]}
        name, op, values = comparison(
            email="starts_with ends_with in",
            country="== != === in",
            seats="== !== < <= > >=",
            version="= != < >= ^ ~",
        )
        if name == "version":
            return {"sem_ver": [{"var": name}, op, values[0]]}
        if op == "in":
            return {
                op: [values[0], {"var": name}]
                if name == "email"
                else [{"var": name}, values]
            }
        return {op: [{"var": name}, values[0]]}

    def result(depth):
        if depth and random() < 0.7:
            return {"if": [condition(2), result(depth - 1), result(depth - 1)]}
        by = choice(
            [
                [],
                [{"var": "team"}],
                [{"cat": [{"var": "$flagd.flagKey"}, {"var": "team"}]}],
            ]
        )
        shares = [
            [name, weight]
            for name, weight in zip("abc", split(choice([7, 100, 100000])), strict=True)
        ]
        return (
            {"fractional": by + shares}
            if depth == 2 or random() < 0.6
            else choice(["a", "b", None])
        )

    return {
        "flags": {
            f"f{n}": {
                "state": "ENABLED" if n else "DISABLED",
                "variants": {name: name.upper() for name in "abc"},
                "defaultVariant": choice(["a", "c", None]),
                "targeting": result(2),
            }
            for n in range(FLAGS)
        }
    }
