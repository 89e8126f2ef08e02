//! Lists the reads of a test client, so that a test can assert what its code passes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use pennon_evaluator::{Attribute, Scalar, Subject};
use serde::Serialize;
use serde_json::Value;

/// How many of the latest reads are kept, so that a load test does not run out of memory.
const READS_MAX: usize = 10_000;

/// One read of one flag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Read {
    /// The key that the caller asked for, even if there is no such flag.
    pub flag: String,
    /// The subject key.
    pub subject_key: String,
    /// The attributes as rules see them. Nested ones have dotted names.
    pub attributes: BTreeMap<String, Value>,
}

#[derive(Default)]
pub(crate) struct ReadLog(Mutex<VecDeque<Read>>);

impl ReadLog {
    #[cold]
    #[inline(never)]
    pub(crate) fn add(&self, flag: &str, subject: &Subject) {
        let read = Read {
            flag: flag.to_owned(),
            subject_key: subject.key().to_owned(),
            attributes: attributes_of(subject),
        };
        let mut reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if reads.len() == READS_MAX {
            reads.pop_front();
        }
        reads.push_back(read);
    }

    pub(crate) fn to_vec(&self) -> Vec<Read> {
        let reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reads.iter().cloned().collect()
    }
}

fn attributes_of(subject: &Subject) -> BTreeMap<String, Value> {
    let mut attributes = BTreeMap::new();
    for (name, attribute) in subject.attributes() {
        let exact = subject.large_integer(name);
        let value = match (exact.and_then(serde_json::Number::from_i128), attribute) {
            (Some(exact), _) => exact.into(),
            (None, Attribute::One(scalar)) => json_of(scalar),
            (None, Attribute::Many(scalars)) => scalars.iter().map(json_of).collect(),
        };
        attributes.insert(name.to_owned(), value);
    }
    attributes
}

fn json_of(scalar: &Scalar) -> Value {
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    match *scalar {
        Scalar::String(ref text) => text.as_str().into(),
        Scalar::Boolean(value) => value.into(),
        // A subject stores every number as a float, but a test compares with `42`, not `42.0`.
        Scalar::Number(number) if number.fract() == 0.0 && number.abs() <= EXACT_MAX => {
            (number as i64).into()
        }
        Scalar::Number(number) => number.into(),
    }
}
