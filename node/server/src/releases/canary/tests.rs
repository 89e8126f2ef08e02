use pennon_fleet::protocol::sessions::Presence::{self, Closed, Left, Polling, Streaming};
use pennon_fleet::protocol::sessions::{HostReads, Reader};
use pennon_raft_store::values::{Canary, CanaryAction};

use super::fleet::{Fleet, Process};
use super::judge::{CanaryVerdict, Situation};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const START: u64 = 10 * HOUR;
const NOW: u64 = START + 20 * MINUTE;

/// A service and a host, as `shop/a`; when the session began and was last seen; and its presence.
type Row = (&'static str, u64, u64, Presence);

const fn up(name: &'static str) -> Row {
    (name, 0, NOW, Streaming)
}

fn reader(name: &str) -> Reader {
    let (service, host) = name.split_once('/').unwrap();
    Reader {
        service: service.into(),
        host: host.into(),
    }
}

fn judge_with(
    canary: &Canary,
    is_canary_step: bool,
    rows: &[Row],
    reads: HostReads,
) -> CanaryVerdict {
    let mut fleet = Fleet::new(NOW, rows.iter().map(|row| (reader(row.0), reads)).collect());
    for &(name, began_ms, seen_ms, presence) in rows {
        fleet.add(
            reader(name),
            Process {
                began_ms,
                seen_ms,
                presence,
            },
        );
    }
    let mut canary = canary.clone();
    loop {
        let situation = Situation {
            canary: &canary,
            count: 2,
            every_ms: HOUR,
            is_canary_step,
            fleet: &fleet,
        };
        match situation.judge() {
            CanaryVerdict::Act(watch @ CanaryAction::Watch(_)) => {
                canary.take(&watch, 2, NOW).unwrap()
            }
            verdict => return verdict,
        }
    }
}

const READ: HostReads = HostReads {
    read_ms: NOW,
    served_ms: 0,
    wrong_type_ms: 0,
};

#[track_caller]
fn expect(canary: &Canary, is_canary_step: bool, rows: &[Row], expected: &str) {
    let verdict = format!("{:?}", judge_with(canary, is_canary_step, rows, READ));
    assert!(verdict.contains(expected), "{verdict}");
}

fn begun(is_canary_step: bool) -> Canary {
    let mut canary = Canary::default();
    canary.begin_step(is_canary_step, START);
    canary
}

/// Host `a` of `shop` serves the variant.
fn serving(failures: u32) -> Canary {
    let mut canary = begun(true);
    let hosts = vec!["a".into()];
    canary
        .take(&CanaryAction::Watch(vec!["shop".into()]), 2, START)
        .unwrap();
    canary
        .take(&CanaryAction::Serve { hosts, failures }, 2, START)
        .unwrap();
    canary
}

fn withdrawn(failures: u32) -> Canary {
    let mut canary = serving(failures);
    canary
        .take(
            &CanaryAction::Withdraw(String::new()),
            2,
            START + 2 * MINUTE,
        )
        .unwrap();
    canary
}

/// A process ended a minute after the start, and the next one runs.
fn restarted(name: &'static str) -> [Row; 2] {
    [
        (name, 0, START + MINUTE, Closed),
        (name, START + MINUTE + 1, NOW, Streaming),
    ]
}

#[test]
fn canaries_cover_services_and_leave_each_one_a_host() {
    let first = begun(true);
    expect(&first, true, &[up("shop/a"), up("shop/b")], r#"["a"]"#);
    expect(&first, true, &[up("shop/a")], r#"["a"]"#);
    let two = [
        up("shop/a"),
        up("shop/b"),
        up("shop/c"),
        up("mail/d"),
        up("mail/e"),
        up("cron/f"),
    ];
    expect(&first, true, &two, r#"["a", "d"]"#);
    let shared = [
        up("shop/a"),
        up("shop/b"),
        up("shop/c"),
        up("mail/a"),
        up("mail/b"),
    ];
    expect(&first, true, &shared, r#"["a", "c"]"#);
}

#[test]
fn pollers_recycled_workers_and_new_processes_are_no_canaries() {
    let recycled = [
        ("shop/a", 0, START - HOUR, Closed),
        ("shop/a", START - HOUR, START, Left),
        up("shop/a"),
    ];
    for (rows, expected) in [
        (&[("shop/a", 0, NOW, Polling), up("shop/a")][..], "polls: a"),
        (&recycled, "restarts its processes often: a"),
        (
            &[("shop/a", NOW - MINUTE, NOW, Streaming)],
            "not been up for long enough: a",
        ),
        (&[], "no host has reported"),
    ] {
        expect(&begun(true), true, rows, expected);
    }
}

#[test]
fn the_crashes_of_an_earlier_canary_soon_stop_counting() {
    let rows = [
        ("shop/a", 0, START - 6 * MINUTE, Closed),
        ("shop/a", START - 6 * MINUTE, START, Closed),
        ("shop/a", START, NOW, Streaming),
    ];
    expect(&begun(true), true, &rows, r#"["a"]"#);
}

#[test]
fn a_wrong_type_at_a_later_step_holds() {
    let mistyped = HostReads {
        wrong_type_ms: NOW - MINUTE,
        ..READ
    };
    let verdict = judge_with(&begun(false), false, &[up("shop/a")], mistyped);
    let why = "the flag is read with the wrong type on a".into();
    assert_eq!(verdict, CanaryVerdict::Act(CanaryAction::Wait(why)));
}

#[test]
fn the_interval_begins_when_the_canaries_have_served_the_variant() {
    let rows = [up("shop/a"), up("shop/b")];
    expect(&serving(0), true, &rows, "waiting for a to report serving");
    let served = HostReads {
        served_ms: NOW,
        ..READ
    };
    let verdict = judge_with(&serving(0), true, &rows, served);
    assert!(
        matches!(verdict, CanaryVerdict::Act(CanaryAction::Proceed(_))),
        "{verdict:?}"
    );
}

#[test]
fn any_exit_or_a_wrong_type_withdraws_the_variant() {
    for (seen_ms, presence, expected) in [
        (NOW, Left, "Withdraw"),
        (NOW - 3_000, Closed, "Withdraw"),
        (NOW - 2_000, Closed, "Unsure"),
        (NOW - 5_000, Streaming, "Unsure"),
        (NOW - 10_000, Streaming, "Withdraw"),
    ] {
        expect(
            &serving(0),
            true,
            &[("shop/a", 0, seen_ms, presence), up("shop/a")],
            expected,
        );
    }
    let mistyped = HostReads {
        wrong_type_ms: NOW,
        ..READ
    };
    let verdict = judge_with(&serving(0), true, &[up("shop/a")], mistyped);
    assert!(
        format!("{verdict:?}").contains("Withdraw(\"the flag was read with the wrong type on a")
    );
}

#[test]
fn the_second_attempt_keeps_its_hosts_and_lost_contact_is_no_failure() {
    let others = [up("shop/b"), up("shop/c"), up("shop/d")];
    let crashed = [&restarted("shop/a")[..], &others].concat();
    expect(&withdrawn(0), true, &crashed, r#"["a", "b"], failures: 1"#);
    let back = [
        &[("shop/a", START + 3 * MINUTE, NOW, Streaming)][..],
        &others,
    ]
    .concat();
    expect(&withdrawn(1), true, &back, r#"["a", "b"], failures: 1"#);
}

#[test]
fn a_second_failure_rolls_back_unless_other_hosts_or_the_node_failed_too() {
    let alone = [&restarted("shop/a")[..], &[up("shop/b"), up("shop/c")]].concat();
    expect(&withdrawn(1), true, &alone, "Harm");
    let deploy = ["shop/a", "shop/b", "shop/c"].map(restarted).concat();
    expect(
        &withdrawn(1),
        true,
        &deploy,
        "ended on 2 hosts besides; resume",
    );
    let lost = [("shop/a", 0, START + MINUTE, Streaming), up("shop/b")];
    expect(&withdrawn(1), true, &lost, "its node failed too; resume");
}

#[test]
fn at_a_later_step_a_wave_holds_and_a_crash_loop_rolls_back() {
    let mut later = serving(0);
    later.begin_step(false, START);
    let ended = |name, minutes: u64| {
        (
            name,
            NOW - (minutes + 1) * MINUTE,
            NOW - minutes * MINUTE,
            Closed,
        )
    };
    let fleet = [up("shop/a"), up("shop/b"), up("shop/c")];
    let looping = |name| [1, 2, 3].map(|minutes| ended(name, minutes));
    for (exits, expected) in [
        (vec![ended("shop/a", 1)], "Quiet"),
        (
            vec![ended("shop/a", 1), ended("shop/b", 1)],
            "ended on 2 hosts",
        ),
        (vec![ended("shop/a", 6), ended("shop/b", 6)], "Quiet"),
        (looping("shop/a").to_vec(), "Quiet"),
        (
            [looping("shop/a"), looping("shop/b")].concat(),
            "keep restarting on a, b",
        ),
        ([looping("jobs/a"), looping("jobs/b")].concat(), "Quiet"),
    ] {
        expect(&later, false, &[&fleet[..], &exits].concat(), expected);
    }
    expect(
        &later,
        false,
        &[ended("shop/a", 10), ended("shop/b", 10)],
        "lost 2 hosts and has 0",
    );
}
