//! What a review says of long lists.

use std::ops::Range;

use super::*;
use crate::present::diff;

fn ids(range: Range<usize>) -> Vec<String> {
    range.map(|n| format!("t{n:05}")).collect()
}

fn tenants(ids: &[String]) -> [Value; 1] {
    [clause("tenant", "in", json!(ids))]
}

#[test]
fn one_value_in_two_long_lists_is_found() {
    for shared in [0, 1_234, 4_999] {
        let served = tenants(&ids(0..5_000));
        let blocked = tenants(&[ids(6_000..10_999), ids(shared..shared + 1)].concat());
        check(
            vec![own(policy(&[(&served, 100.0)], 0.0))],
            own(policy(&[(&blocked, 0.0), (&served, 100.0)], 0.0)),
            &["f in staging", "lose it | 1 value of tenant |"],
        );
    }
}

#[test]
fn one_key_in_two_long_segments_is_found() {
    let banned = json!({"included": ([ids(4_321..4_322), ids(6_000..10_999)].concat())});
    let served = [in_segment("beta")];
    check(
        vec![
            segment(json!({"included": ids(0..5_000)})),
            put(ObjectId::segment(HERE.parse().unwrap(), "banned"), banned),
            own(policy(&[(&served, 100.0)], 0.0)),
        ],
        own(policy(
            &[(&[in_segment("banned")], 0.0), (&served, 100.0)],
            0.0,
        )),
        &["f in staging", "lose it | 1 subject |"],
    );
}

#[test]
fn the_values_that_leave_a_list_are_counted() {
    for (kept, percent, expected) in [
        (49, 100.0, "lose it | 1 value of tenant |"),
        (20, 100.0, "lose it | 30 values of tenant |"),
        (
            20,
            25.0,
            "lose it | 25% (all here who have it), for 30 values of tenant |",
        ),
    ] {
        let with = |count| own(policy(&[(&tenants(&ids(0..count)), percent)], 0.0));
        check(vec![with(50)], with(kept), &["f in staging", expected]);
    }
}

#[test]
fn a_search_of_lists_that_is_cut_short_says_so() {
    let served = tenants(&ids(0..5_000));
    let world = world(vec![own(policy(&[(&served, 100.0)], 0.0))]);
    let blocked = tenants(&ids(4_999..10_000));
    let write = own(policy(&[(&blocked, 0.0), (&served, 100.0)], 0.0));
    let notes = review(&world, write, 1_000).flags.remove(0).notes;
    let expected =
        "the lists of tenant are too long to compare, so values in several may be missed";
    assert!(notes.contains(&expected.into()), "{notes:?}");
}

#[test]
fn a_long_list_differs_by_its_removed_and_added_values() {
    let [before, after] =
        [0..50, 2..51].map(|range| policy(&[(&tenants(&ids(range)), 100.0)], 0.0));
    let mut lines = diff::of(&policy_id(HERE), &before, &after).lines;
    lines.retain(|line| !line.starts_with(' '));
    assert_eq!(
        lines,
        [
            r#"- Rule: tenant in "t00000", "t00001", "t00002", … (50 values) → serve on"#,
            r#"+ Rule: tenant in "t00002", "t00003", "t00004", … (49 values) → serve on"#,
            r#"- Values of tenant (2): "t00000", "t00001""#,
            r#"+ Values of tenant (1): "t00050""#,
        ]
    );
}
