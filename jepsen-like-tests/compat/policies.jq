# The flags and segments that recording.sh stores, with every operator and option of 0.2.0, and their test subjects.

def put($kind; $key; $value): {op: "put", kind: $kind, environment: "compat", key: $key, value: $value};
def flag($key; $definition; $policy):
    (put("flag"; $key; $definition) | del(.environment)),
    put("policy"; $key; {enabled: true, default: {variant: "off"}} + $policy);
def boolean: {type: "boolean", variants: {on: true, off: false}, off_variant: "off", tags: ["web"]};
def clause($attribute; $op; $values): {attribute: $attribute, op: $op, values: $values};
def on_if($clause): {when: [$clause], serve: {variant: "on"}};
def split($options): {rollout: ({weights: [{variant: "on", weight: 40}, {variant: "off", weight: 60}]} + $options)};
def staff: clause("email"; "ends_with"; ["@example.com"]) + {ignore_case: true};

def changes: [
    put("segment"; "staff"; {included: ["user-1"], excluded: ["user-3"], rules: [{when: [staff]}]}),
    put("segment"; "holdout"; {rules: [{when: [], rollout: {share: 1, of: 5}}]}),
    put("segment"; "sampled"; {rules: [{
        when: [{op: "in_segment", values: ["holdout"], negate: true}],
        rollout: {share: 1, of: 2, salt: "", bucket_by: ["org.key", "email"], if_missing: true, algorithm: "unleash"}
    }]}),
    put("segment"; "large"; {included: [range(1400) | "member-\(10000 + .)"]}),
    (("staff", "sampled", "large") as $key
        | flag("segment-" + $key; boolean; {rules: [on_if({op: "in_segment", values: [$key]})]})),

    flag("split"; boolean + {track: true}; {default: split({})}),
    flag("operators"; boolean; {rules: [
        {in: ["DE", 1], contains: ["Mobile"], starts_with: ["en-"], ends_with: [".org"], matches: ["(?i)^qa-\\d+$"],
         lt: [-5], lte: [-5], gt: [18], gte: [18], in_cidr: ["10.0.0.0/8"], semver_eq: ["2.0.0"], semver_lt: ["1.0.0"],
         semver_lte: ["1.0.0"], semver_gt: ["3.0.0"], semver_gte: ["3.0.0"], before: ["2020-01-01T00:00:00Z"],
         after: ["2030-01-01T00:00:00Z"], exists: []}
        | to_entries[] | {id: .key} + on_if(clause("probe"; .key; .value))
    ]}),
    ({
        "ignore-case": staff,
        "lenient": (clause("release"; "semver_gte"; ["24.04"]) + {lenient: true}),
        "inclusive": (clause("signup"; "after"; ["2025-03-01T00:00:00Z"]) + {inclusive: true}),
        "if-missing": (clause("email"; "contains"; ["other"]) + {negate: true, if_missing: true}),
        "whole-items": (clause("groups"; "contains"; ["beta"]) + {whole_items: true}),
        "now": clause("$now"; "after"; ["2025-03-01T00:00:00Z"]),
        "no-values": (clause("email"; "in"; []) + {negate: true})
    } | to_entries[] | flag("clause-" + .key; boolean; {rules: [on_if(.value)]})),
    (("murmur3-v1", "launchdarkly", "unleash", "unleash-variant", "flagd-v3", "flagd-v3-value") as $name
        | flag("algorithm-" + $name; boolean + {salt: "shared"}; {default: split({algorithm: $name})})),
    flag("bucket-by"; boolean; {default: split({bucket_by: ["org.key", "email"], if_missing: "on", salt: ""})}),
    flag("prerequisites"; boolean; {
        prerequisites: [{flag: "split", variants: ["on"], negate: true}, {flag: "segment-staff", variants: ["off"]}],
        default: {variant: "on"}
    }),
    flag("json"; {type: "json", variants: {off: null, on: [1, "two", {three: 3.5}]}, off_variant: "off"}; {default: split({})}),
    flag("number"; {type: "number", variants: {off: 1, on: 2.5}, off_variant: "off", on_stale: "default"}; {default: split({})}),
    flag("object"; {type: "object", variants: {off: {}, on: {a: [1]}}, off_variant: "off"}; {default: split({})}),
    flag("web/new:ui"; {type: "string", variants: {off: "", on: "✓"}, off_variant: "off"}; {default: split({})}),
    flag("archived"; boolean + {archived: true}; {}),

    # Rollouts and experiments add a rule to these, and must leave the rest as it is.
    (("guarded", "regressed", "by-query", "paused", "experiment", "shipped") as $key
        | flag($key; boolean; {targets: [{variant: "off", subjects: ["user-2"]}], rules: [on_if(staff)]})),
    (("timed", "scheduled", "suspended", "lapsed", "cancelled", "approved") as $key | flag($key; boolean; {enabled: false}))
];

def subjects:
    ["DE", "Mobile Safari", "en-GB", "a.org", "QA-17", -6, -5, 19, 18, "10.1.2.3", "v2", "0.9.0", "1.0.0", "3.1.0", "3.0.0",
     "2019-01-01T00:00:00Z", "2031-01-01T00:00:00Z", false] as $probes
    | (range(40) as $n | {subject_key: "user-\($n)", attributes: ({
        probe: $probes[$n],
        email: ["ada@Example.COM", "bob-\($n)@other.org", null, null, null][$n % 5],
        org: [{key: "org-\($n)"}, null, null][$n % 3],
        release: ["26.04", "22.10", null][$n % 3],
        signup: ["2025-03-01T00:00:00Z", "2025-02-28T00:00:00Z"][$n % 2],
        groups: [["beta"], ["beta-2"], "closed beta"][$n % 3],
        "$now": ["2025-01-01T00:00:00Z", null][$n % 2]
    } | with_entries(select(.value != null)))}),
    (("member-10000", "member-10001", "late-1", "late-2") | {subject_key: ., attributes: {}});

# New subjects of each variant, by default 60. `$converted` gives how many of every 60 have the outcome.
def events($flag; $experiment; $batch; $converted; $subjects): {events: [
    ("on", "off") as $variant | range($subjects[$variant]) as $n | "\($flag)-\($batch)-\($variant)-\($n)" as $subject
    | {id: $subject, subject_key: $subject, flag: $flag, variant: $variant, experiment: $experiment},
      (select($n * 60 < $converted[$variant] * $subjects[$variant]) | {id: ($subject + "-outcome"), subject_key: $subject, metric: "purchase"})
]};
def events($flag; $experiment; $batch; $converted): events($flag; $experiment; $batch; $converted; {on: 60, off: 60});

# Numbers of subjects that match a split. The smaller variant has 50.
def subjects_at($percent): {on: $percent, off: (100 - $percent)} | (50 / ([.[]] | min)) as $scale | map_values(. * $scale | round);

# Events with a unit and attributes, which need 0.3.0. Two subjects share a unit.
def with_context: .events |= map(
    if .flag then ((.id / "-")[-1] | tonumber) as $n
        | . + {unit: "org \(.variant) \($n / 2 | floor)", attributes: {plan: (if $n < 30 then "free" else "pro \"✓\"" end)}}
    else . end
);

# With keys this long, about 2,500 events fill the smallest budget.
def outcomes($metric; $batch; $count): {events: [range($count) | {id: "\($batch)-\(.)", subject_key: ("x" * 1024), metric: $metric}]};
