//! An updated snapshot against one that is loaded from the same states.

use proptest::prelude::*;

use super::*;
use crate::compile::NoReferences;
use crate::model::extended::Extended;
use crate::snapshot::state::{ClauseState, FlagState, SegmentState, TargetState};
use crate::{
    ConfigSnapshot, EncodedState, EvaluationState, FlagConfig, Limits, Snapshot, Subject,
    TargetingPolicy, Version,
};

const KEYS: usize = 700;

fn key(n: usize) -> String {
    format!("{n:03}{}", "ü".repeat(n % 3))
}

/// A flag with targets and a rule on a segment, and that segment.
fn states() -> (FlagState, SegmentState) {
    let config = r#"{"type":"string","variants":{"a":"a","b":"b","c":"c"},"off_variant":"a"}"#;
    let config = Extended::<FlagConfig>::parse(&"f".parse().unwrap(), config).unwrap();
    let policy = r#"{"enabled":true,"rules":[{"when":[],"serve":{"variant":"b"}}],"default":{"variant":"a"}}"#;
    let policy = Extended::<TargetingPolicy>::parse(policy).unwrap();
    let at = Version::ZERO;
    let Ok(EvaluationState::Flag(mut flag)) = policy
        .compile(&config, [at; 3], &NoReferences, &Limits::default())
        .map(|state| state.base)
    else {
        unreachable!()
    };
    flag.segments.push("s".parse().unwrap());
    flag.rules[0].when.push(ClauseState::Segments {
        any_of: vec![0],
        negate: false,
    });
    let target = |n| TargetState {
        subject: key(n).into(),
        variant: n as u32 % 3,
    };
    flag.targets = (0..KEYS).step_by(2).map(target).collect();
    let segment = SegmentState {
        key: "s".parse().unwrap(),
        policy_at: at,
        changed_at: at,
        included: (0..KEYS)
            .filter(|n| n % 3 > 0)
            .map(|n| key(n).into())
            .collect(),
        excluded: Vec::new(),
        segments: Vec::new(),
        rules: Vec::new(),
    };
    (flag, segment)
}

fn encoded(flag: &FlagState, segment: &SegmentState) -> Vec<EncodedState> {
    let states = [
        EvaluationState::Flag(flag.clone()),
        EvaluationState::Segment(segment.clone()),
    ];
    states
        .map(|state| EncodedState::new(&"e".parse().unwrap(), &state))
        .into()
}

fn load(states: Vec<EncodedState>) -> Option<Snapshot> {
    Snapshot::load(&ConfigSnapshot::new("e".parse().unwrap(), Version::ZERO, states).ok()?).ok()
}

fn answers(snapshot: &Snapshot) -> Vec<crate::Decision> {
    (0..KEYS)
        .map(|n| snapshot.decide("f", &Subject::new(key(n))))
        .collect()
}

fn edit(flag: &mut FlagState, segment: &mut SegmentState, action: u32, n: usize) {
    let subject = key(n).into();
    if action < 4 {
        flag.targets.retain(|one| one.subject != subject);
        flag.targets.extend((action < 3).then_some(TargetState {
            subject,
            variant: action,
        }));
        return flag.targets.sort_by(|a, b| a.subject.cmp(&b.subject));
    }
    let list = if action < 6 {
        &mut segment.included
    } else {
        &mut segment.excluded
    };
    match list.binary_search(&subject) {
        Ok(at) => drop(list.remove(at)),
        Err(at) => list.insert(at, subject),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn an_updated_snapshot_answers_as_a_loaded_one_and_leaves_the_older_one_alone(
        steps in prop::collection::vec(prop::collection::vec((0..8_u32, prop_oneof![0..4_usize, KEYS - 2..KEYS, 0..KEYS]), 0..4), 20),
    ) {
        let (mut flag, mut segment) = states();
        let mut snapshot = load(encoded(&flag, &segment)).unwrap();
        let mut expected = answers(&snapshot);
        for edits in steps {
            flag.enabled = !edits.is_empty();
            edits.into_iter().for_each(|(action, n)| edit(&mut flag, &mut segment, action, n));
            let states = encoded(&flag, &segment);
            let updated = snapshot.with_states(&states, &[]).unwrap();
            prop_assert_eq!(answers(&snapshot), expected);
            expected = answers(&load(states).unwrap());
            prop_assert_eq!(&answers(&updated), &expected);
            snapshot = updated;
        }
    }
}

#[test]
fn a_changed_byte_is_accepted_only_if_decoding_accepts_it() {
    let (mut flag, mut segment) = states();
    flag.targets.truncate(6);
    segment.included.truncate(6);
    segment.excluded = segment.included[2..4].into();
    for old in encoded(&flag, &segment) {
        for (at, step) in
            (14..old.bytes().len()).flat_map(|at| [1, 2, 3, 128, 250, 255].map(|step| (at, step)))
        {
            let mut bytes = old.bytes().to_vec();
            bytes[at] = bytes[at].wrapping_add(step);
            let new = EncodedState::from_bytes(&"e".parse().unwrap(), bytes.into()).unwrap();
            assert_eq!(
                new.changes_since(&old, 100).is_some(),
                new.decode_extended().is_ok(),
                "{at} {step}"
            );
        }
    }
}

#[test]
fn small_edits_share_one_table_until_they_fill_their_room() {
    use crate::eval::table::Table;
    let (mut flag, mut segment) = states();
    let mut table = Table::load(&encoded(&flag, &segment)).unwrap();
    let mut loads = 0;
    for n in 0..60 {
        edit(&mut flag, &mut segment, 1, 2 * n + 1);
        edit(&mut flag, &mut segment, 4, 3 * n);
        let next = table.change(&encoded(&flag, &segment), &[]).unwrap();
        for slot in 0..2 {
            let [before, after] =
                [&table, &next].map(|one| one.at(slot).unwrap().loaded.subjects().unwrap());
            loads += usize::from(!Arc::ptr_eq(&before.loaded, &after.loaded));
            assert!(Arc::strong_count(&after.loaded) <= 2);
            assert!(
                after
                    .edits
                    .iter()
                    .flat_map(|edits| edits.table.iter())
                    .count()
                    <= KEYS / KEYS_PER_EDIT
            );
        }
        table = next;
    }
    assert!((10..20).contains(&loads), "{loads}");
}
