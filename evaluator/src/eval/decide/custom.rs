//! Clauses and rollouts with options, kept off the common path.
//!
//! The only allocation in an evaluation is here: `ignore_case` on a text of more than 1,024 bytes.

use std::fmt::Write;

use arrayvec::ArrayString;

use super::{Decider, Frame, Trace, any_passes, passes_one};
use crate::eval::program::{Bucketing, CustomTest, Operand, Test, Texts};
use crate::eval::subject::{AttributeRef, ScalarRef, Subject, TextRef};
use crate::model::extended::{ClauseOptions, RolloutOptions};
use crate::operators::bucket::Decimal;
use crate::operators::key_table::text_hash;
use crate::operators::lenient::{self, LenientVersion};
use crate::operators::scheme::Scheme;

impl<'a, T: Trace> Decider<'a, T> {
    /// `None` if the attribute is missing.
    #[inline(never)]
    pub(super) fn custom(&mut self, clause: &CustomTest, frame: &mut Frame<'a>) -> Option<bool> {
        let (
            CustomTest {
                operand,
                test,
                items,
                options,
                ..
            },
            texts,
        ) = (clause, frame.texts);
        let value = match self.operand(*operand, frame) {
            None if options.is_now => {
                self.now_ms = self.now_ms.or(self.subject.now_ms()).or_else(self.clock);
                AttributeRef::One(ScalarRef::Number(self.now_ms? as f64))
            }
            None if options.if_missing => return None,
            None => {
                self.fault(*operand, true, frame);
                return None;
            }
            Some(value) => value,
        };
        let passed = match value {
            AttributeRef::Many(values) => {
                let test = items.as_ref().unwrap_or(test);
                any_passes(values, |one| passes(test, options, one, None, texts))
            }
            AttributeRef::One(value) => {
                let digits = match *operand {
                    Operand::Attribute(number) if options.lenient => frame
                        .attribute(number, self.subject)
                        .and_then(|entry| entry.decimal()),
                    _ => None,
                };
                passes(test, options, value, digits, texts)
            }
        };
        if passed.is_none() && !options.is_now {
            self.fault(*operand, false, frame);
        }
        Some(passed == Some(true))
    }
}

/// `None` if the value has the wrong type, which it never has for a lenient clause.
/// `digits` are those of an integer, which a float may have rounded.
fn passes(
    test: &Test,
    options: &ClauseOptions,
    value: ScalarRef<'_>,
    digits: Option<Decimal>,
    texts: &Texts,
) -> Option<bool> {
    let mut written = ArrayString::<64>::new();
    let is_written = match (value, digits) {
        (ScalarRef::String(value), _) => return text_passes(test, options, value.text, texts),
        _ if !options.lenient => return passes_one(test, value, texts),
        _ if passes_one(test, value, texts) == Some(true) => return Some(true),
        (_, Some(digits)) => written.write_str(digits.as_str()),
        (ScalarRef::Number(number), None) => write!(written, "{}", number + 0.0),
        (ScalarRef::Boolean(value), None) => write!(written, "{value}"),
    };
    Some(is_written.is_ok() && text_passes(test, options, &written, texts) == Some(true))
}

fn text_passes(test: &Test, options: &ClauseOptions, text: &str, texts: &Texts) -> Option<bool> {
    let (mut short, long): (_, String);
    let text = match options.ignore_case && !matches!(test, Test::Pattern(_)) {
        false => text,
        true => {
            short = ArrayString::<1_024>::new();
            if lenient::lowercase(text).all(|c| short.try_push(c).is_ok()) {
                short.as_str()
            } else {
                long = lenient::lowercase(text).collect();
                &long
            }
        }
    };
    let as_text = || {
        passes_one(
            test,
            ScalarRef::String(TextRef {
                text,
                hash: text_hash(text),
            }),
            texts,
        )
    };
    Some(match test {
        _ if !options.lenient => return as_text(),
        Test::Time(comparison, bound) => {
            lenient::time(text).is_some_and(|time| comparison.admits(time.cmp(bound)))
        }
        Test::SemVer(comparison, _) => LenientVersion::parse(text).is_some_and(|version| {
            options
                .versions
                .iter()
                .filter_map(|bound| LenientVersion::parse(bound))
                .any(|bound| comparison.admits(version.compare(&bound)))
        }),
        _ => {
            let converted = lenient::number(text)
                .map(ScalarRef::Number)
                .or(text.parse().ok().map(ScalarRef::Boolean));
            as_text() == Some(true)
                || converted.and_then(|value| passes_one(test, value, texts)) == Some(true)
        }
    })
}

/// Calls `with` on the first usable bucketing attribute: its name, its text, and whether it is an integer.
pub(crate) fn bucketing_value<T>(
    subject: &Subject,
    supplied: Option<&Subject>,
    first: &str,
    options: &RolloutOptions,
    with: impl Fn(&str, &str, bool) -> T,
) -> Option<T> {
    [first]
        .into_iter()
        .chain(options.fallbacks.iter().map(String::as_str))
        .find_map(|name| {
            if subject.is_key(name) {
                return (!subject.key().is_empty()).then(|| with(name, subject.key(), false));
            }
            let entry = subject.named(name).or_else(|| supplied?.named(name))?;
            match entry.borrow() {
                // Other vendors hash an empty attribute like any other.
                AttributeRef::One(ScalarRef::String(TextRef { text, .. })) => (!text.is_empty()
                    || options.scheme != Scheme::Murmur3V1)
                    .then(|| with(name, text, false)),
                _ => Some(with(name, entry.decimal()?.as_str(), true)),
            }
        })
}

impl Bucketing {
    #[inline(never)]
    pub(super) fn bucket(
        &self,
        subject: &Subject,
        supplied: Option<&Subject>,
        total: u32,
    ) -> Option<u32> {
        bucketing_value(
            subject,
            supplied,
            &self.by,
            &self.options,
            |_, text, is_integer| match is_integer {
                true => self.options.scheme.bucket_integer(&self.salt, text, total),
                false => self.options.scheme.bucket(&self.salt, text, total),
            },
        )
    }
}
