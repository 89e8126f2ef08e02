//! What an exposure says about a decision and its subject, for clients and nodes alike.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use crate::eval::decide::{Trace, bucketing_value, decide};
use crate::eval::evaluate::Decision;
use crate::eval::loaded::Snapshot;
use crate::eval::program::{Flag, Operand, Split};
use crate::eval::subject::{AttributeRef, Entry, ScalarRef, Subject};
use crate::model::extended::RolloutOptions;
use crate::model::policy::SUBJECT_KEY;
use crate::operators::key_table::text_hash;

const UNIT_LEN_MAX: usize = 1_024;
const ATTRIBUTE_LEN_MAX: usize = 64;

/// The contents of an exposure, apart from the subject key and the version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exposure<'a> {
    /// The key of the flag.
    pub flag: &'a str,
    /// The name of the variant.
    pub variant: &'a str,
    /// The experiment that randomized the subject. A subject without a bucketing value is in none.
    pub experiment: Option<&'a str>,
    /// The text that the experiment hashed, unless its `bucket_by` is the subject key.
    /// A text that is empty or longer than 1,024 bytes is replaced by `xxh3:` and its XXH3-128 hash in hexadecimal.
    pub unit: Option<String>,
    /// The experiment's breakdown attributes that are strings, numbers or booleans, as texts of at most 64 bytes.
    pub attributes: BTreeMap<String, String>,
}

impl Snapshot {
    /// The exposure of a decision that was made on this snapshot for this subject; none if the flag was not found.
    pub fn exposure(&self, decision: Decision, subject: &Subject) -> Option<Exposure<'_>> {
        let flag = self.table.found(decision.slot())?.flag;
        let mut exposure = Exposure {
            flag: flag.key.as_str(),
            variant: flag.variant_name(decision.variant().index())?,
            experiment: None,
            unit: None,
            attributes: BTreeMap::new(),
        };
        if let Some(experiment) = flag.randomized_by(decision) {
            let attribute = |name: &String| Some((name.clone(), as_text(subject.named(name)?)?));
            exposure.experiment = Some(flag.texts.get(experiment.key));
            exposure.unit = with_unit(flag, &experiment.split, subject, bounded_unit);
            exposure.attributes = experiment.breakdowns.iter().filter_map(attribute).collect();
        }
        Some(exposure)
    }

    /// Returns a number that stands for an exposure: this subject saw this variant of this flag as it
    /// was configured, in this experiment and unit. Two that differ have the same number with a chance of one in 2^64,
    /// unless somebody looks for them. It is for remembering within a process, and not the same in all releases.
    pub fn exposure_hash(&self, decision: Decision, subject: &Subject) -> u64 {
        let Some(found) = self.table.found(decision.slot()) else {
            return 0;
        };
        let flag = found.flag;
        let experiment = flag.randomized_by(decision);
        let unit = experiment.and_then(|one| with_unit(flag, &one.split, subject, text_hash));
        let parts = [
            text_hash(found.slot.key()),
            u64::from(decision.variant().index()),
            found.slot.config_version.get(),
            experiment.map_or(0, |one| text_hash(flag.texts.get(one.key))),
            unit.unwrap_or(0),
        ];
        parts
            .into_iter()
            .fold(subject.key_ref().hash, |hash, part| {
                // The finalizer of splitmix64, so that every bit of every part counts.
                let hash = hash.wrapping_add(0x9e37_79b9_7f4a_7c15) ^ part;
                let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
                hash ^ hash >> 31
            })
    }

    /// Calls `each` with the decision of every prerequisite, direct or not, whose experiment randomized the subject on
    /// the way to `decision`. One that is reached on several paths can repeat.
    ///
    /// A decision has no room for these, so if there are any, the flag is evaluated again, without allocating.
    /// `clock` is that of [`Snapshot::decide_with_clock`].
    pub fn prerequisite_exposures(
        &self,
        decision: Decision,
        subject: &Subject,
        clock: &dyn Fn() -> Option<u64>,
        each: &mut dyn FnMut(Decision),
    ) {
        self.prerequisite_exposures_with(decision, subject, None, clock, each);
    }

    /// As [`Snapshot::prerequisite_exposures`], for a decision with supplied attributes.
    pub fn prerequisite_exposures_with(
        &self,
        decision: Decision,
        subject: &Subject,
        supplied: Option<&Subject>,
        clock: &dyn Fn() -> Option<u64>,
        each: &mut dyn FnMut(Decision),
    ) {
        if decision.has_prerequisite_exposure()
            && let Some(found) = self.table.found(decision.slot())
        {
            decide(
                &self.table,
                &found,
                subject,
                supplied,
                clock,
                &mut Listener(each),
            );
        }
    }
}

struct Listener<'a>(&'a mut dyn FnMut(Decision));

impl Trace for Listener<'_> {
    fn prerequisite_exposure(&mut self, decision: Decision) {
        (self.0)(decision);
    }
}

/// Calls `with` on the text that a split hashes, unless its `bucket_by` is the subject key.
fn with_unit<T>(flag: &Flag, split: &Split, subject: &Subject, with: fn(&str) -> T) -> Option<T> {
    let plain = RolloutOptions::default();
    let options = split.custom.as_ref().map_or(&plain, |one| &one.options);
    let first = match split.by {
        Operand::SubjectKey if options.fallbacks.is_empty() => return None,
        Operand::SubjectKey => SUBJECT_KEY,
        Operand::Attribute(number) => flag.texts.get(flag.operands.get(number as usize)?.name),
    };
    bucketing_value(subject, None, first, options, |_, text, _| with(text))
}

impl Subject {
    /// Its unit in an experiment that buckets by this attribute.
    #[doc(hidden)]
    pub fn unit(&self, attribute: &str) -> Option<String> {
        bucketing_value(
            self,
            None,
            attribute,
            &RolloutOptions::default(),
            |_, text, _| bounded_unit(text),
        )
    }
}

fn bounded_unit(text: &str) -> String {
    match text.len() {
        1..=UNIT_LEN_MAX => text.to_owned(),
        _ => format!("xxh3:{:032x}", xxh3_128(text.as_bytes())),
    }
}

fn as_text(attribute: &Entry) -> Option<String> {
    if let Some(digits) = attribute.decimal() {
        return Some(digits.as_str().to_owned());
    }
    let cut = |text: &str| text[..text.floor_char_boundary(ATTRIBUTE_LEN_MAX)].to_owned();
    match attribute.borrow() {
        AttributeRef::One(ScalarRef::String(value)) => Some(cut(value.text)),
        AttributeRef::One(ScalarRef::Number(number)) => {
            serde_json::Number::from_f64(number).map(|number| number.to_string())
        }
        AttributeRef::One(ScalarRef::Boolean(value)) => Some(value.to_string()),
        AttributeRef::Many(_) => None,
    }
}
