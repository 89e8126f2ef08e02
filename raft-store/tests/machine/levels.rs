//! The cluster's feature level, and how the entries of a log from below the floor are replayed.

use pennon_raft_store::codec;
use pennon_raft_store::command::{Batch, ClusterId, Command};
use pennon_raft_store::level::FLOOR;
use pennon_raft_store::log::LogId;
use pennon_raft_store::machine::{Answer, COMMAND_FORMAT, Entry, Machine, SnapshotRecord};

use crate::support::{Cluster, FLAG, delete, env, flag, put, reload};

/// A cluster whose log was written at this level.
fn at_level(level: u32) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.machine = Machine::new(ClusterId::new(7));
    cluster.apply(Command::Raise(level));
    cluster
}

#[test]
fn below_level_8_deleting_an_environment_begins_no_epoch() {
    for (level, epoch) in [(7, 0), (8, 2), (FLOOR, 2)] {
        let mut cluster = at_level(level);
        cluster.written(vec![put(env("e"), "{}")]);
        cluster.written(vec![delete(env("e"))]);
        cluster.written(vec![put(env("e"), "{}")]);
        assert_eq!(cluster.machine.event_epoch("e"), epoch, "level {level}");
    }
}

#[test]
fn below_level_8_the_time_never_falls() {
    for (level, expected_ms) in [(7, 2_000), (8, 1_000), (FLOOR, 1_000)] {
        let mut cluster = at_level(level);
        for time_ms in [2_000, 1_000] {
            cluster.apply(Command::Batch(Batch {
                base: cluster.machine.version(),
                time_ms,
                items: Vec::new(),
            }));
        }
        assert_eq!(cluster.machine.time_ms(), expected_ms, "level {level}");
    }
}

#[test]
fn below_level_10_no_creation_is_noted() {
    for (level, is_noted) in [(9, false), (10, true), (FLOOR, true)] {
        let mut cluster = at_level(level);
        cluster.written(vec![put(flag("f"), FLAG)]);
        let creation = cluster.machine.creation("f");
        assert_eq!(creation.is_some(), is_noted, "level {level}");
    }
}

#[test]
fn the_level_never_falls_and_is_part_of_the_state() {
    let mut machine = Machine::new(ClusterId::new(7));
    let mut raised = |to: u32| {
        let id = LogId {
            term: 1,
            index: machine.applied().map_or(1, |id| id.index + 1),
        };
        let bytes = codec::encode(COMMAND_FORMAT, &Command::Raise(to)).unwrap();
        let answer = machine.apply(id, Entry::Command(&bytes)).answer;
        assert_eq!(reload(&machine).level(), machine.level());
        (answer, machine.digest(), machine.records().count())
    };
    let (first, empty, records) = raised(1);
    // As before there were levels: nothing is stored, and the digest is that of the objects alone.
    assert_eq!((first, records), (Answer::Level(1), 0));
    assert_eq!(empty, Machine::new(ClusterId::new(7)).digest());
    let (third, at_three, _) = raised(3);
    assert_eq!(third, Answer::Level(3));
    assert_ne!(at_three, empty, "I4");
    for lower in [0, 1, 2, 3] {
        assert_eq!(raised(lower), (Answer::Level(3), at_three, 1));
    }
    let mut direct = Machine::new(ClusterId::new(7));
    direct.load(SnapshotRecord::Level(3));
    assert_eq!(direct.digest(), at_three, "the way there does not count");
}
