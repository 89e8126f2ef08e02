//! The parser of documents. It reports every error with its JSON pointer, where serde would stop at the first.

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    BREAKDOWNS_MAX, Bucketing, Clause, Flag, FlagType, IMPORTED, NEVER, Policy, Prerequisite,
    Rollout, Rule, Segment, SegmentRule, Serve, Share,
};
use crate::model::config::{OnStale, check_name, check_same_key};
use crate::model::fault::{self, At, Faults, Fields};
use crate::model::ids::KeyError;
use crate::model::metadata;
use crate::model::policy::{
    Experiment, LAYER_SLOTS, Layer, Op, SUBJECT_KEY, Target, WEIGHT_SUM_MAX, Weight,
};
use crate::model::project::check_project_name;
use crate::operators::instant::Instant;
use crate::operators::scheme::Scheme;

const BUCKET_BY_MAX: usize = 8;
const OWNER_LEN_MAX: usize = 255;
const FLAG_FIELDS: [&str; 17] = [
    "key",
    "type",
    "variants",
    "off_variant",
    "description",
    "tags",
    "salt",
    "on_stale",
    "archived",
    "track",
    "server_only",
    "project",
    "owner",
    "remove_by",
    "schema",
    "metadata",
    IMPORTED,
];
const CLAUSE_FIELDS: [&str; 9] = [
    "attribute",
    "op",
    "values",
    "negate",
    "ignore_case",
    "lenient",
    "inclusive",
    "if_missing",
    "whole_items",
];
pub(super) const CLAUSE_OPTIONS: &[&str] = CLAUSE_FIELDS.split_at(4).1;

/// With `key`, a key in the document must be the same.
pub(in crate::model) fn read_flag(
    key: Option<&str>,
    value: &Value,
    faults: &mut Faults,
) -> Option<Flag> {
    let fields = Fields::open(value, &At::ROOT, &FLAG_FIELDS, faults)?;
    if let Some(key) = key {
        check_same_key(&fields, key, faults);
    }
    let value_type = read_flag_type(&fields, faults);
    let variants = read_variants(&fields, faults);
    let off_variant = fields.required_string("off_variant", faults);
    Some(Flag {
        key: value["key"].as_str().map(Into::into),
        description: fields.string("description", faults).unwrap_or_default(),
        tags: fields.strings("tags", faults),
        salt: fields.string("salt", faults),
        on_stale: read_on_stale(&fields, faults),
        archived: fields.boolean_or("archived", false, faults),
        track: fields.boolean_or("track", false, faults),
        server_only: fields.boolean_or("server_only", false, faults),
        project: read_label(&fields, "project", project_error, faults),
        owner: read_label(&fields, "owner", owner_error, faults),
        remove_by: read_label(&fields, "remove_by", date_error, faults),
        schema: fields.optional("schema").cloned(),
        metadata: metadata::read(&fields, faults),
        value_type: value_type?,
        variants: variants?,
        off_variant: off_variant?,
    })
}

/// An optional text. `error` says what is wrong with a value.
fn read_label(
    fields: &Fields<'_>,
    name: &str,
    error: fn(&str) -> Option<String>,
    faults: &mut Faults,
) -> Option<String> {
    let text = fields.string(name, faults)?;
    if let Some(message) = error(&text) {
        faults.push(&fields.at.key(name), message);
    }
    Some(text)
}

fn read_flag_type(fields: &Fields<'_>, faults: &mut Faults) -> Option<FlagType> {
    let word = fields.required_string("type", faults)?;
    let known = ["boolean", "string", "number", "object", "json"];
    if !known.contains(&word.as_str()) {
        let message = format!("unknown type {word:?}; {}", fault::offer(&word, &known));
        faults.push(&fields.at.key("type"), message);
        return None;
    }
    FlagType::deserialize(Value::from(word)).ok()
}

pub(super) fn read_policy(value: &Value, faults: &mut Faults) -> Option<Policy> {
    let known = [
        "enabled",
        "prerequisites",
        "targets",
        "rules",
        "default",
        "off_variant",
        IMPORTED,
    ];
    let fields = Fields::open(value, &At::ROOT, &known, faults)?;
    fields.required("enabled", faults);
    Some(Policy {
        off_variant: fields.string("off_variant", faults),
        enabled: fields.boolean_or("enabled", false, faults),
        prerequisites: fields.list("prerequisites", faults, read_prerequisite),
        targets: fields.list("targets", faults, read_target),
        rules: fields.list("rules", faults, read_rule),
        default: read_serve(
            fields.required("default", faults)?,
            &At::ROOT.key("default"),
            faults,
        )?,
    })
}

pub(super) fn read_segment(value: &Value, faults: &mut Faults) -> Option<Segment> {
    let known = ["included", "excluded", "rules", "project", IMPORTED];
    let fields = Fields::open(value, &At::ROOT, &known, faults)?;
    Some(Segment {
        included: fields.strings("included", faults),
        excluded: fields.strings("excluded", faults),
        rules: fields.list("rules", faults, read_segment_rule),
        project: read_label(&fields, "project", project_error, faults),
    })
}

fn read_prerequisite(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Prerequisite> {
    let known = &["flag", "variants", "negate"];
    let fields = Fields::open(value, at, known, faults)?;
    fields.required("variants", faults);
    Some(Prerequisite {
        negate: fields.boolean_or("negate", false, faults),
        variants: fields.strings("variants", faults),
        flag: read_key(&fields, "flag", faults)?,
    })
}

pub(super) fn read_rule(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Rule> {
    let fields = Fields::open(value, at, &["id", "when", "serve"], faults)?;
    Some(Rule {
        id: fields.string("id", faults),
        when: read_clauses(&fields, faults),
        serve: read_serve(fields.required("serve", faults)?, &at.key("serve"), faults)?,
    })
}

fn read_segment_rule(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<SegmentRule> {
    let fields = Fields::open(value, at, &["when", "rollout"], faults)?;
    let when = read_clauses(&fields, faults);
    let rollout = match fields.optional("rollout") {
        Some(value) => Some(read_share(value, &at.key("rollout"), faults)?),
        None => None,
    };
    Some(SegmentRule { when, rollout })
}

fn read_clauses(rule: &Fields<'_>, faults: &mut Faults) -> Vec<Clause> {
    rule.required("when", faults);
    rule.list("when", faults, read_clause)
}

pub(super) fn read_clause(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Clause> {
    let fields = Fields::open(value, at, &CLAUSE_FIELDS, faults)?;
    let attribute = fields.string("attribute", faults);
    let negate = fields.boolean_or("negate", false, faults);
    let values = fields.list("values", faults, |value, at, faults| {
        let scalar = value.is_string() || value.is_number() || value.is_boolean();
        if !scalar {
            faults.push(at, fault::wrong("a string, number or boolean", value));
        }
        scalar.then(|| value.clone())
    });
    let op = read_op(&fields, faults)?;
    // An empty list is allowed, but a forgotten one is a mistake.
    if op != Op::Exists && fields.optional("values").is_none() {
        let message = format!("{:?} needs a list of values", op.as_str());
        faults.push(&at.key("values"), message);
    }
    let mut option = |name, applies: bool| {
        let is_set = fields.boolean_or(name, false, faults);
        if is_set && !applies {
            let message = format!("does not apply to {:?}", op.as_str());
            faults.push(&at.key(name), message);
        }
        is_set
    };
    Some(Clause {
        attribute,
        op,
        values,
        negate,
        ignore_case: option("ignore_case", op.is_textual()),
        lenient: option("lenient", op.compares()),
        inclusive: option("inclusive", op.is_temporal()),
        if_missing: option("if_missing", op.compares()),
        whole_items: option("whole_items", op == Op::Contains),
    })
}

pub(super) fn read_serve(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Serve> {
    let fields = Fields::open(value, at, &["variant", "rollout"], faults)?;
    match (fields.optional("variant"), fields.optional("rollout")) {
        (Some(_), None) => return fields.string("variant", faults).map(Serve::Variant),
        (None, Some(value)) => {
            return Some(read_rollout(value, &at.key("rollout"), faults)?.into());
        }
        (Some(_), Some(_)) => {
            faults.push(at, "specify either \"variant\" or \"rollout\", not both")
        }
        (None, None) => faults.push(at, "specify either \"variant\" or \"rollout\""),
    }
    None
}

fn read_rollout(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Rollout> {
    let known = [
        "bucket_by",
        "algorithm",
        "salt",
        "weights",
        "experiment",
        "if_missing",
    ];
    let fields = Fields::open(value, at, &known, faults)?;
    let experiment = fields.optional("experiment");
    let (experiment, breakdowns) = experiment
        .and_then(|value| read_experiment_with_breakdowns(value, &at.key("experiment"), faults))
        .unzip();
    fields.required("weights", faults);
    Some(Rollout {
        experiment,
        breakdowns: breakdowns.unwrap_or_default(),
        weights: fields.list("weights", faults, read_weight),
        bucketing: read_bucketing(&fields, faults),
        if_missing: fields.string("if_missing", faults),
    })
}

/// An experiment and its breakdown attributes.
fn read_experiment_with_breakdowns(
    value: &Value,
    at: &At<'_>,
    faults: &mut Faults,
) -> Option<(Experiment, Vec<String>)> {
    let known = &["key", "layer", "holdout", "breakdowns"];
    let fields = Fields::open(value, at, known, faults)?;
    let breakdowns = match value.get("breakdowns") {
        Some(names) => read_breakdowns(names, &at.key("breakdowns"), faults),
        None => Vec::new(),
    };
    Some((read_experiment(&fields, faults)?, breakdowns))
}

fn read_share(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Share> {
    let known = [
        "bucket_by",
        "algorithm",
        "salt",
        "share",
        "of",
        "if_missing",
    ];
    let fields = Fields::open(value, at, &known, faults)?;
    let bucketing = read_bucketing(&fields, faults);
    let share = read_u32(&fields, "share", 0, faults);
    let of = read_u32(&fields, "of", 1, faults);
    Some(Share {
        bucketing,
        if_missing: fields.boolean_or("if_missing", false, faults),
        share: share?,
        of: of?,
    })
}

fn read_bucketing(fields: &Fields<'_>, faults: &mut Faults) -> Bucketing {
    let salt = fields.string("salt", faults);
    let mut bucket_by = match fields.optional("bucket_by") {
        Some(Value::Array(names)) => read_attributes(names, &fields.at.key("bucket_by"), faults),
        _ => Vec::from_iter(fields.string("bucket_by", faults)),
    };
    if bucket_by == [SUBJECT_KEY] {
        bucket_by.clear();
    }
    Bucketing {
        bucket_by,
        algorithm: read_algorithm(fields, faults).unwrap_or_default(),
        salt,
    }
}

fn read_algorithm(fields: &Fields<'_>, faults: &mut Faults) -> Option<Scheme> {
    let word = fields.string("algorithm", faults)?;
    let known = Vec::from_iter(Scheme::ALL.iter().map(|(_, name)| *name));
    if !known.contains(&word.as_str()) {
        let offer = fault::offer(&word, &known);
        let message = format!("unknown algorithm {word:?}; {offer}");
        faults.push(&fields.at.key("algorithm"), message);
    }
    Scheme::named(&word)
}

/// The compiler checks the first name, for which null means the subject key.
fn read_attributes(names: &[Value], at: &At<'_>, faults: &mut Faults) -> Vec<String> {
    if !(1..=BUCKET_BY_MAX).contains(&names.len()) {
        faults.push(at, format!("must list 1 to {BUCKET_BY_MAX} attributes"));
    }
    let read = |(n, name): (usize, &Value)| {
        if n == 0 && name.is_null() {
            return Some(SUBJECT_KEY.to_owned());
        }
        let name = fault::string(name, &at.index(n), faults)?;
        if n > 0 {
            check_name(&name, "the name of an attribute", &at.index(n), faults);
        }
        Some(name)
    };
    names.iter().enumerate().filter_map(read).collect()
}

fn read_target(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Target> {
    let fields = Fields::open(value, at, &["variant", "subjects"], faults)?;
    fields.required("subjects", faults);
    let subjects = fields.strings("subjects", faults);
    let variant = fields.required_string("variant", faults)?;
    Some(Target { variant, subjects })
}

/// An empty list and null are errors: an experiment without breakdowns omits the field.
fn read_breakdowns(value: &Value, at: &At<'_>, faults: &mut Faults) -> Vec<String> {
    let items = value.as_array().map_or(&[][..], Vec::as_slice);
    if !(1..=BREAKDOWNS_MAX).contains(&items.len()) {
        faults.push(at, format!("must list 1 to {BREAKDOWNS_MAX} attributes"));
        return Vec::new();
    }
    let mut names = Vec::new();
    for (n, item) in items.iter().enumerate() {
        let at = at.index(n);
        let Some(name) = fault::string(item, &at, faults) else {
            continue;
        };
        check_name(&name, "the name of an attribute", &at, faults);
        if name == SUBJECT_KEY {
            faults.push(&at, "must be an attribute, not the subject key");
        } else if names.contains(&name) {
            faults.push(&at, format!("{name:?} is already listed"));
        }
        names.push(name);
    }
    names
}

fn read_experiment(fields: &Fields<'_>, faults: &mut Faults) -> Option<Experiment> {
    let layer = match fields.optional("layer") {
        Some(value) => Some(read_layer(value, &fields.at.key("layer"), faults)?),
        None => None,
    };
    let holdout = match fields.optional("holdout") {
        Some(_) => Some(read_key(fields, "holdout", faults)?),
        None => None,
    };
    Some(Experiment {
        key: read_key(fields, "key", faults)?,
        layer,
        holdout,
    })
}

fn read_layer(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Layer> {
    let fields = Fields::open(value, at, &["key", "range"], faults)?;
    let key = read_key(&fields, "key", faults);
    fields.required("range", faults);
    let bounds = fields.list("range", faults, |value, at, faults| {
        fault::integer(value, at, (0, u64::from(LAYER_SLOTS)), faults)
    });
    let at = at.key("range");
    match bounds.as_slice() {
        [start, end] if start < end => Some(Layer {
            key: key?,
            start: u32::try_from(*start).ok()?,
            end: u32::try_from(*end).ok()?,
        }),
        _ => {
            let message = format!(
                "must be the first slot and the slot after the last, such as [0, 5000], \
                 within 0 and {LAYER_SLOTS}"
            );
            faults.push(&at, message);
            None
        }
    }
}

fn read_key<K>(fields: &Fields<'_>, name: &str, faults: &mut Faults) -> Option<K>
where
    K: TryFrom<String, Error = KeyError>,
{
    let text = fields.required_string(name, faults)?;
    let key = K::try_from(text);
    key.map_err(|error| faults.push(&fields.at.key(name), error.to_string()))
        .ok()
}

fn read_weight(value: &Value, at: &At<'_>, faults: &mut Faults) -> Option<Weight> {
    let fields = Fields::open(value, at, &["variant", "weight"], faults)?;
    let variant = fields.required_string("variant", faults);
    let weight = read_u32(&fields, "weight", 0, faults)?;
    Some(Weight {
        variant: variant?,
        weight,
    })
}

fn read_u32(fields: &Fields<'_>, name: &str, min: u64, faults: &mut Faults) -> Option<u32> {
    let value = fields.required(name, faults)?;
    let range = (min, u64::from(WEIGHT_SUM_MAX));
    let number = fault::integer(value, &fields.at.key(name), range, faults)?;
    u32::try_from(number).ok()
}

fn read_op(fields: &Fields<'_>, faults: &mut Faults) -> Option<Op> {
    let word = fields.required_string("op", faults)?;
    let found = Op::named(&word);
    if found.is_none() {
        faults.push_with(&fields.at.key("op"), || {
            let known = Op::ALL.map(Op::as_str);
            format!("unknown operator {word:?}; {}", fault::offer(&word, &known))
        });
    }
    found
}

fn project_error(name: &str) -> Option<String> {
    check_project_name(name).err().map(|why| why.to_string())
}

fn owner_error(owner: &str) -> Option<String> {
    let is_valid = (1..=OWNER_LEN_MAX).contains(&owner.len()) && !owner.contains(char::is_control);
    (!is_valid).then(|| format!("must have 1 to {OWNER_LEN_MAX} bytes and no control characters"))
}

fn date_error(date: &str) -> Option<String> {
    let is_date = date.len() == 10 && Instant::parse(&format!("{date}T00:00:00Z")).is_some();
    (!is_date && date != NEVER).then(|| "must be a date such as 2027-03-31, or never".into())
}

fn read_variants(fields: &Fields<'_>, faults: &mut Faults) -> Option<Map<String, Value>> {
    let value = fields.required("variants", faults)?;
    let Some(map) = value.as_object() else {
        let wanted = "an object of variants by name";
        faults.push(&fields.at.key("variants"), fault::wrong(wanted, value));
        return None;
    };
    Some(map.clone())
}

fn read_on_stale(fields: &Fields<'_>, faults: &mut Faults) -> OnStale {
    match fields.string("on_stale", faults).as_deref() {
        None | Some("serve") => OnStale::Serve,
        Some("default") => OnStale::Default,
        Some(word) => {
            let offer = fault::offer(word, &["serve", "default"]);
            faults.push(
                &fields.at.key("on_stale"),
                format!("unknown value {word:?}; {offer}"),
            );
            OnStale::Serve
        }
    }
}
