//! Puts a prefix before the keys of a translation. Salts stay, so no subject moves.

use std::collections::BTreeSet;

use pennon_evaluator::Op;
use pennon_evaluator::document::{Clause, Serve};
use pennon_import::{Translated, Translation};

pub(super) fn apply(translation: &mut Translation, prefix: &str) {
    for objects in [&mut translation.flags, &mut translation.segments] {
        let renamed = std::mem::take(objects).into_iter().map(|(key, one)| {
            let one = one.and_then(|mut one| {
                rename(&mut one, &key, prefix).map_err(|why| format!("invalid key: {why}"))?;
                Ok(one)
            });
            (format!("{prefix}{key}"), one)
        });
        *objects = renamed.collect();
    }
    for keys in [
        &mut translation.off,
        &mut translation.removed,
        &mut translation.server_only,
    ] {
        *keys = BTreeSet::from_iter(keys.iter().map(|key| format!("{prefix}{key}")));
    }
}

fn rename(one: &mut Translated, key: &str, prefix: &str) -> Result<(), pennon_evaluator::KeyError> {
    for prerequisite in &mut one.policy.prerequisites {
        prerequisite.flag = format!("{prefix}{}", prerequisite.flag).parse()?;
    }
    // A split without a salt would be salted with the new key.
    let salt = one
        .flag
        .as_ref()
        .and_then(|flag| flag.salt.as_deref())
        .unwrap_or(key);
    let serves = one.policy.rules.iter_mut().map(|rule| &mut rule.serve);
    for serve in serves.chain([&mut one.policy.default]) {
        if let Serve::Rollout(rollout) = serve {
            rollout.bucketing.salt.get_or_insert_with(|| salt.into());
        }
    }
    for rule in &mut one.policy.rules {
        rename_segments(&mut rule.when, prefix);
    }
    for rule in &mut one.segment.rules {
        rename_segments(&mut rule.when, prefix);
        if let Some(share) = &mut rule.rollout {
            share.bucketing.salt.get_or_insert_with(|| salt.into());
        }
    }
    Ok(())
}

fn rename_segments(clauses: &mut [Clause], prefix: &str) {
    for clause in clauses
        .iter_mut()
        .filter(|clause| clause.op == Op::InSegment)
    {
        clause.values = clause
            .segments()
            .map(|key| format!("{prefix}{key}").into())
            .collect();
    }
}
