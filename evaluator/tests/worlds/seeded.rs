//! Random environments in the full language, with subjects and their results. The same seed gives the same cases.
//!
//! The strategies of the property tests cover state format 1 only, and are too slow for 100,000 policies.

use pennon_evaluator::wire::{JsonEncoder, PatternCache};
use pennon_evaluator::{
    ConfigSnapshot, EncodedState, Extended, Fault, FlagConfig, Limits, Op, Scheme, SegmentPolicy,
    Snapshot, Subject, TargetingPolicy,
};
use serde_json::{Map, Value, json};

use super::pools::{self, ATTRIBUTES, KEYS, PARTS, PATTERN_PARTS, Pool};
use crate::common::{World, environment, version};

/// The flags of one case.
pub(crate) const FLAGS: usize = 10;
const SEGMENTS: usize = 2;
const SUBJECTS_PER_FLAG: usize = 2;
const VARIANTS: [&str; 3] = ["a", "b", "c"];

/// Texts whose lowercase depends on the context, the locale or the Unicode version in other languages.
const CASED: [&str; 16] = [
    "İ",
    "i\u{307}",
    "I",
    "ı",
    "ΟΔΟΣ",
    "οδος",
    "οδοσ",
    "ẞ",
    "\u{212a}",
    "k",
    "ǅ",
    "𐐀",
    "𐐨",
    "\u{a7cb}",
    "\u{264}",
    "\u{10d50}",
];
/// Texts that some number parser accepts, and what numbers look like as text.
const NUMERIC: [&str; 20] = [
    "1.0",
    "+1",
    "01",
    "1.",
    ".5",
    "25e-1",
    "-0",
    "1E300",
    "1e999",
    "0x1",
    "1_0",
    "1f",
    " 1",
    "NaN",
    "inf",
    "TRUE",
    "false",
    "0.0000001",
    "9007199254740993",
    "1000000000000000000000",
];
const LENIENT_VERSIONS: [&str; 7] = [
    "24.04",
    "1.2.3.4",
    "1.2.3.0.0.0",
    "1.2.3.4.5.6.7",
    "01.2-rc.1",
    "18446744073709551615",
    "18446744073709551616",
];
const LENIENT_TIMES: [&str; 6] = [
    "2024-02-29",
    "2024-02-29T12:00",
    "2024-02-29 13:00+01",
    "2024-02-29T13:30:00+0130",
    "2024-02-29-12:00",
    "1.709208e12",
];
/// What is inserted into a text, to find the edges of each grammar.
const NOISE: [char; 14] = [
    '0', '1', '9', '.', '-', '+', ':', ' ', 'e', 'Z', 'v', 'f', 'é', '\n',
];

/// A pool's values: those that its operators can use, and near misses.
struct Values {
    good: Vec<Value>,
    bad: Vec<Value>,
}

/// The generator of splitmix64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    /// Each item with the given chance.
    fn some<T: Clone>(&mut self, items: &[T], chance: usize) -> Vec<T> {
        items
            .iter()
            .filter(|_| self.percent(chance))
            .cloned()
            .collect()
    }

    fn mutated(&mut self, text: &str) -> String {
        let mut chars: Vec<char> = text.chars().collect();
        let at = self.below(chars.len() + 1);
        match self.below(4) {
            0 => return text.to_uppercase(),
            1 if at < chars.len() => drop(chars.remove(at)),
            2 if at < chars.len() => chars[at] = self.pick(&NOISE),
            _ => chars.insert(at, self.pick(&NOISE)),
        }
        chars.into_iter().collect()
    }
}

/// Makes one case after another.
pub(crate) struct Generator {
    random: Random,
    /// In the order of `ATTRIBUTES`.
    pools: Vec<Values>,
    patterns: PatternCache,
    /// The attributes and values of the latest clauses. Subjects reuse them, so that clauses often match.
    mentioned: Vec<(&'static str, Value)>,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        let pools = ATTRIBUTES.iter().map(|(_, pool)| {
            let (mut good, mut bad) = (pool.good(), pool.bad());
            match pool {
                Pool::Text => good.extend(CASED.iter().chain(&PARTS).map(|text| json!(text))),
                Pool::Number | Pool::Mixed => {
                    good.extend([json!(1e-7), json!(1e-5), json!(1e21), json!(0.1)]);
                    bad.extend(NUMERIC.map(Value::from));
                    bad.extend([json!((1_u64 << 53) + 1), json!(u64::MAX), json!(i64::MIN)]);
                }
                Pool::Version => bad.extend(LENIENT_VERSIONS.map(Value::from)),
                Pool::Time => bad.extend(LENIENT_TIMES.map(Value::from)),
                Pool::Address => {}
            }
            Values { good, bad }
        });
        Self {
            random: Random(seed),
            pools: pools.collect(),
            patterns: PatternCache::default(),
            mentioned: Vec::new(),
        }
    }

    /// One line of the output: `{states, decisions}`.
    pub(crate) fn case(&mut self) -> Value {
        let mut world = World::default();
        let mut states = Vec::new();
        let mut subjects = Vec::new();
        for index in 0..SEGMENTS {
            states.push(self.valid(|this| this.segment(&mut world, index)));
        }
        for index in 0..FLAGS {
            states.push(self.valid(|this| this.flag(&mut world, index)));
            for _ in 0..SUBJECTS_PER_FLAG {
                subjects.push((format!("f{index}"), self.subject()));
            }
        }
        // A node never loses a state, but the result is defined.
        if self.random.percent(5) {
            states.remove(self.random.below(states.len()));
        }
        let config = ConfigSnapshot::new(environment(), version(1_000), states).unwrap();
        let snapshot = Snapshot::load(&config).unwrap();
        let encoder = JsonEncoder::default().with_tables(&self.patterns);
        let states = config
            .states()
            .iter()
            .map(|one| encoder.state(one).unwrap());
        let decisions = subjects.into_iter().map(|(flag, subject)| {
            let now_ms = self.random.pick(&[0, 1_709_207_999_999, 1_709_208_000_000]);
            decision(&snapshot, &flag, subject, now_ms)
        });
        object([
            ("states", states.collect()),
            ("decisions", decisions.collect()),
        ])
    }

    /// Tries until the compiler accepts the result. A test checks that no construct is lost in this way.
    fn valid(
        &mut self,
        mut make: impl FnMut(&mut Self) -> Result<EncodedState, Vec<Fault>>,
    ) -> EncodedState {
        let found = (0..1_000).find_map(|_| {
            self.mentioned.clear();
            make(self).ok()
        });
        found.unwrap()
    }

    fn segment(&mut self, world: &mut World, index: usize) -> Result<EncodedState, Vec<Fault>> {
        let rules = (0..self.random.below(3)).map(|_| {
            let mut rule = object([("when", self.clauses(index))]);
            if self.random.percent(50) {
                let of = self.random.pick(&[2, 100, 100_000, (1 << 31) - 1]);
                let mut share = self.bucketing();
                share["share"] = self.random.below(of + 1).into();
                share["of"] = of.into();
                share["if_missing"] = self.random.percent(20).into();
                rule["rollout"] = share;
            }
            rule
        });
        let rules = rules.collect();
        let policy = object([
            ("rules", rules),
            (
                "included",
                self.random.some(&pools::known_keys(), 30).into(),
            ),
            (
                "excluded",
                self.random.some(&pools::known_keys(), 15).into(),
            ),
        ]);
        let key = format!("s{index}");
        let at = version(1 + self.random.below(999) as u64);
        let state = Extended::<SegmentPolicy>::parse(&policy.to_string())?.compile(
            &key.parse().unwrap(),
            [at; 2],
            world,
            &Limits::default(),
        )?;
        world.segments.insert(key, (at.get(), policy));
        Ok(state.encoded(&environment()))
    }

    fn flag(&mut self, world: &mut World, index: usize) -> Result<EncodedState, Vec<Fault>> {
        let key = format!("f{index}");
        let config = self.definition();
        let policy = self.policy(index);
        let at = version(1 + self.random.below(999) as u64);
        let parsed = Extended::<FlagConfig>::parse(&key.parse().unwrap(), &config.to_string())?;
        let state = Extended::<TargetingPolicy>::parse(&policy.to_string())?.compile(
            &parsed,
            [at; 3],
            world,
            &Limits::default(),
        )?;
        world.flags.insert(key, (at.get(), config, policy));
        // What a cluster stores depends on its feature level.
        let older = state.clone().without_clock().encoded(&environment());
        Ok(match older.format() == 1 && self.random.percent(50) {
            true => older,
            false => state.with_explicit_fallbacks().encoded(&environment()),
        })
    }

    fn definition(&mut self) -> Value {
        let (kind, variants) = match self.random.below(8) {
            0 => ("string", json!({"a": "", "b": "\"é\n👩", "c": "c"})),
            1 => ("number", json!({"a": 1.5, "b": i64::MIN, "c": u64::MAX})),
            2 => (
                "object",
                json!({"a": {}, "b": {"id": i64::MAX}, "c": {"x": [null]}}),
            ),
            3 => ("json", json!({"a": [1, "x"], "b": null, "c": 2})),
            _ => ("boolean", json!({"a": true, "b": false, "c": true})),
        };
        object([
            ("type", kind.into()),
            ("variants", variants),
            ("off_variant", self.variant()),
            ("track", self.random.percent(20).into()),
            ("archived", self.random.percent(2).into()),
            ("on_stale", self.random.pick(&["serve", "default"]).into()),
        ])
    }

    fn policy(&mut self, index: usize) -> Value {
        let mut policy = object([
            ("enabled", self.random.percent(96).into()),
            ("default", self.serve(None)),
        ]);
        if index > 0 && self.random.percent(20) {
            let first = self.random.below(index);
            let flags = (first..index).take(1 + self.random.below(2));
            let prerequisites = flags.map(|other| {
                let accepted = &VARIANTS[self.random.below(VARIANTS.len())..];
                let negate = self.random.percent(20);
                json!({"flag": format!("f{other}"), "variants": accepted, "negate": negate})
            });
            policy["prerequisites"] = prerequisites.collect();
        }
        if self.random.percent(15) {
            let keys = pools::known_keys();
            let (first, second) = keys.split_at(1 + self.random.below(3));
            policy["targets"] = json!([
                {"variant": self.variant(), "subjects": first},
                {"variant": self.variant(), "subjects": second[..1]},
            ]);
        }
        if self.random.percent(5) {
            policy["off_variant"] = self.variant();
        }
        let rules = (0..self.random.pick(&[0, 1, 1, 1, 1, 1, 2, 3])).map(|rule| {
            let experiment = format!("e{index}-{rule}");
            object([
                ("when", self.clauses(SEGMENTS)),
                ("serve", self.serve(Some(experiment))),
            ])
        });
        policy["rules"] = rules.collect();
        policy
    }

    fn variant(&mut self) -> Value {
        self.random.pick(&VARIANTS).into()
    }

    fn serve(&mut self, experiment: Option<String>) -> Value {
        if self.random.percent(60) {
            return object([("variant", self.variant())]);
        }
        let mut rollout = self.bucketing();
        let weights = (0..1 + self.random.below(4)).map(|_| {
            let weight = self.random.pick(&[0, 1, 7, 50, 33_333, 500_000_000]);
            object([("variant", self.variant()), ("weight", weight.into())])
        });
        rollout["weights"] = weights.collect();
        if self.random.percent(15) {
            rollout["if_missing"] = self.variant();
        }
        if let Some(key) = experiment.filter(|_| self.random.percent(60)) {
            let mut experiment = object([("key", key.as_str().into())]);
            if self.random.percent(35) {
                let range = [self.random.below(3_000), 10_000 - self.random.below(3_000)];
                experiment["layer"] = json!({"key": key, "range": range});
            }
            if self.random.percent(30) {
                experiment["holdout"] = format!("s{}", self.random.below(SEGMENTS)).into();
            }
            if self.random.percent(40) {
                let names = ["text", "number", "mixed", "org.id"];
                experiment["breakdowns"] = names[self.random.below(2)..][..3].into();
            }
            rollout["experiment"] = experiment;
        }
        object([("rollout", rollout)])
    }

    fn bucketing(&mut self) -> Value {
        let names = [
            "org.id",
            "org.id",
            "mixed",
            "text",
            "subject_key",
            "targetingKey",
        ];
        let mut fields = object([]);
        match self.random.below(5) {
            0 | 1 => fields["bucket_by"] = self.random.pick(&names).into(),
            2 => fields["bucket_by"] = names[1 + self.random.below(4)..][..2].into(),
            _ => {}
        }
        if self.random.percent(60) {
            fields["algorithm"] = self.random.pick(Scheme::ALL).1.into();
        }
        if self.random.percent(50) {
            fields["salt"] = self
                .random
                .pick(&["", "", "s", "flag.with-a-longer-salt."])
                .into();
        }
        fields
    }

    /// The clauses of a rule, which may name the first `segments` segments.
    fn clauses(&mut self, segments: usize) -> Value {
        let count = self.random.pick(&[0, 1, 1, 1, 1, 1, 2]);
        (0..count).map(|_| self.clause(segments)).collect()
    }

    fn clause(&mut self, segments: usize) -> Value {
        let op = match self.random.percent(25) {
            true => self.random.pick(&[Op::In, Op::Contains, Op::InSegment]),
            false => self.random.pick(&Op::ALL),
        };
        let mut clause = object([
            ("op", op.as_str().into()),
            ("negate", self.random.percent(25).into()),
        ]);
        if op == Op::InSegment {
            let keys = self.random.below(segments.max(1))..segments;
            clause["values"] = keys
                .take(1 + self.random.below(2))
                .map(|n| format!("s{n}"))
                .collect();
            return clause;
        }
        let pool = match op {
            Op::In | Op::Exists => self.random.pick(&[Pool::Text, Pool::Number, Pool::Mixed]),
            Op::InCidr => Pool::Address,
            _ if op.is_textual() => self.random.pick(&[Pool::Text, Pool::Text, Pool::Mixed]),
            _ => Pool::of(op.as_str()),
        };
        let place = ATTRIBUTES.iter().position(|one| one.1 == pool).unwrap();
        let attribute = match self.random.below(12) {
            0 => self
                .random
                .pick(&["subject_key", "targetingKey", "org.id", "mixed"]),
            1 | 2 if op.is_temporal() => "$now",
            _ => ATTRIBUTES[place].0,
        };
        clause["attribute"] = attribute.into();
        if op == Op::Exists {
            return clause;
        }
        let options = [
            ("ignore_case", op.is_textual(), 35),
            ("lenient", true, 35),
            ("inclusive", op.is_temporal(), 30),
            ("if_missing", true, 10),
            ("whole_items", op == Op::Contains, 30),
        ];
        for (name, applies, chance) in options {
            if applies && self.random.percent(chance) {
                clause[name] = true.into();
            }
        }
        let is_lenient = clause["lenient"] == true;
        let count = match self.random.below(40) {
            0 => 0,
            1 => 12,
            other => 1 + other % 2,
        };
        let values: Vec<Value> = (0..count)
            .map(|_| self.value(op, place, is_lenient))
            .collect();
        self.mentioned
            .extend(values.iter().map(|value| (attribute, value.clone())));
        clause["values"] = values.into();
        clause
    }

    fn value(&mut self, op: Op, place: usize, is_lenient: bool) -> Value {
        let pool = &self.pools[place];
        match op {
            Op::InCidr => self.random.pick(&pools::networks()),
            Op::Matches if self.random.percent(60) => self.random.pick(&pools::patterns()),
            Op::Matches => {
                let parts = (0..1 + self.random.below(3)).map(|_| {
                    let part = self.random.pick(&PATTERN_PARTS);
                    format!(
                        "(?:{part}){}",
                        self.random.pick(&["", "", "", "?", "+", "|"])
                    )
                });
                parts.collect::<String>().into()
            }
            _ if is_lenient && self.random.percent(30) => self.random.pick(&pool.bad),
            _ => match self.random.pick(&pool.good) {
                value if op.is_textual() && op != Op::In && !value.is_string() => {
                    value.to_string().into()
                }
                value => value,
            },
        }
    }

    fn attribute(&mut self, place: usize) -> Value {
        let pool = &self.pools[place];
        match self.random.percent(70) {
            true => self.random.pick(&pool.good),
            false => self.random.pick(&pool.bad),
        }
    }

    /// A value for `bucket_by`, of every length that the hashes and CBOR distinguish.
    fn id(&mut self) -> Value {
        let number = self.random.next() >> self.random.below(64);
        match self.random.below(20) {
            0 => "".into(),
            1 => "é"
                .repeat(self.random.pick(&[11, 12, 33, 128, 512, 513, 1_100]))
                .into(),
            2..6 => number.into(),
            6..8 => (number as i64).wrapping_neg().into(),
            8 => (number as f64).into(),
            _ => format!("org-{number}").into(),
        }
    }

    fn subject(&mut self) -> Value {
        let key = match self.random.percent(50) {
            true => self.random.pick(&KEYS).to_owned(),
            false => format!("user-{}", self.random.next() >> self.random.below(64)),
        };
        let mut attributes = Map::new();
        for (place, (name, _)) in ATTRIBUTES.iter().enumerate() {
            let value = match self.random.below(20) {
                0 | 1 => continue,
                2 => Value::Null,
                3 | 4 => (0..self.random.below(4))
                    .map(|_| self.attribute(place))
                    .collect(),
                _ => self.attribute(place),
            };
            attributes.insert((*name).into(), value);
        }
        if self.random.percent(85) {
            attributes.insert("org".into(), object([("id", self.id())]));
        }
        if self.random.percent(10) {
            attributes.insert("targetingKey".into(), self.id());
        }
        for (name, value) in self.random.some(&self.mentioned, 35) {
            let value = match value {
                Value::String(text) if self.random.percent(50) => self.random.mutated(&text).into(),
                Value::Number(number) if self.random.percent(30) => number.to_string().into(),
                value if self.random.percent(15) => json!(["x", value]),
                value => value,
            };
            if name != "subject_key" {
                attributes.insert(name.into(), value);
            }
        }
        object([("key", key.into()), ("attributes", attributes.into())])
    }
}

/// Unlike `json!`, this does not copy the values.
fn object<const N: usize>(fields: [(&str, Value); N]) -> Value {
    fields.into_iter().collect()
}

fn decision(snapshot: &Snapshot, flag: &str, written: Value, now_ms: u64) -> Value {
    let key = written["key"].as_str().unwrap();
    let attributes = written["attributes"].as_object().unwrap();
    let subject = Subject::from_json(key, attributes).unwrap().at(now_ms);
    let decision = snapshot.decide(flag, &subject);
    let mut exposures = Vec::new();
    let mut record = |decision| {
        let exposure = snapshot.exposure(decision, &subject).unwrap();
        let exposure = json!({
            "flag": exposure.flag, "variant": exposure.variant, "experiment": exposure.experiment,
            "unit": exposure.unit, "attributes": exposure.attributes,
        });
        if !exposures.contains(&exposure) {
            exposures.push(exposure);
        }
    };
    let evaluation = snapshot.answer(decision);
    if evaluation.exposure_due {
        record(decision);
    }
    snapshot.prerequisite_exposures(decision, &subject, &|| None, &mut record);
    object([
        ("flag", flag.into()),
        ("subject", written),
        ("now_ms", now_ms.into()),
        ("answer", evaluation.to_json(flag)),
        ("exposure_due", evaluation.exposure_due.into()),
        ("exposures", exposures.into()),
    ])
}
