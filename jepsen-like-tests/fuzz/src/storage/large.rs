//! Log entries and history lines of format 2, and relays' excerpts, whose large values are patched or compressed. An input is a body.

use std::sync::LazyLock;

use pennon_evaluator::{MemberAction, MemberEdit, Patch};
use pennon_raft_store::changes::{Line, Spared};
use pennon_raft_store::codec::{self, HEADER_LEN};
use pennon_raft_store::command::{Batch, Command, CompiledChange, Expected, ObjectId, Verdict};
use pennon_raft_store::level::FLOOR;
use pennon_raft_store::machine::{
    Answer, Applied, COMMAND_FORMAT, Entry, Excerpt, ExcerptBase, Machine,
};
use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};

use super::commands::{self, next_id, sealed};
use crate::targets::snapshots::{positional, to_positional};
use crate::targets::{DECODING, Seen};

const FORMAT: u8 = 2;
const PATCH_FORMAT: u8 = 0xff;

fn wrapped(body: &[u8]) -> Vec<u8> {
    let mut bytes = [&[FORMAT; HEADER_LEN], body].concat();
    sealed(&mut bytes);
    bytes
}

fn applied(machine: &mut Machine, entry: &[u8]) -> Applied {
    machine.apply(next_id(machine), Entry::Command(entry))
}

fn members(machine: &Machine, action: MemberAction, ids: Vec<String>) -> Batch {
    let segment = ObjectId::segment("e".parse().unwrap(), "s");
    let edit = Operation::Members(MemberEdit { action, ids }.into());
    let write = RequestedWrite::new(segment, edit, Expected::Any);
    let mut draft = DraftBatch::on(machine);
    let request = Request::new(vec![write], commands::origin(None));
    let Planned::Batched(item, _) = draft.plan(&request) else {
        panic!("the edit is refused");
    };
    Batch {
        base: draft.base(),
        time_ms: 2_000,
        items: vec![item],
    }
}

fn id(number: usize) -> String {
    format!("{number:0>200}")
}

/// A machine with a segment that is just large enough for patches.
fn machine() -> &'static Machine {
    static MACHINE: LazyLock<Machine> = LazyLock::new(|| {
        let mut machine = commands::machine().clone();
        let raise = codec::encode(COMMAND_FORMAT, &Command::Raise(FLOOR));
        applied(&mut machine, &raise.unwrap());
        let ids = (0..Patch::VALUE_LEN_MIN / 190).map(id).collect();
        let entry = machine.encode_batch(members(&machine, MemberAction::Add, ids));
        applied(&mut machine, &entry.unwrap());
        machine
    });
    &MACHINE
}

pub(crate) fn packed_entry(body: &[u8], seen: &mut Seen) {
    commands::apply(machine(), &wrapped(body), seen);
}

pub(crate) fn packed_entries() -> Vec<Vec<u8>> {
    let edits = [
        (MemberAction::Add, vec!["ada".into()]),
        (MemberAction::Remove, vec![id(3), id(70)]),
        (MemberAction::Exclude, vec![id(40)]),
    ];
    let mut batches = Vec::from_iter(edits.map(|(action, ids)| members(machine(), action, ids)));
    let mut compressed = batches[0].clone();
    if let Verdict::Commit { writes, .. } = &mut compressed.items[0].verdict {
        writes[0].value = Some(" ".repeat(1 << 20).into());
    }
    batches.push(compressed);
    let bodies = batches.into_iter().map(|batch| {
        let entry = machine().encode_batch(batch).unwrap();
        let answer = applied(&mut machine().clone(), &entry).answer;
        assert!(entry[0] == FORMAT && matches!(answer, Answer::Outcomes(_)));
        entry[HEADER_LEN..].to_vec()
    });
    bodies.collect()
}

pub(crate) fn patched_line(body: &[u8], seen: &mut Seen) {
    let bytes = wrapped(body);
    let read = || codec::decode::<Line>(FORMAT, &bytes);
    let Ok(line) = DECODING.bounds_reading(bytes.len(), read) else {
        return seen.note("unreadable");
    };
    seen.note("line");
    let again = codec::encode(FORMAT, &line).unwrap();
    assert_eq!(again, bytes, "I4: two forms of one line");
}

pub(crate) fn patched_lines() -> Vec<Vec<u8>> {
    let entry = wrapped(&packed_entries()[0]);
    let mut change = applied(&mut machine().clone(), &entry).changes.remove(0);
    let value = change.value.replace("".into()).unwrap();
    let undo = Patch::between(value.as_bytes(), value.replace("ada", "").as_bytes());
    let lines = [undo, None].map(|undo| codec::encode(FORMAT, &(&change, true, undo)).unwrap());
    lines.map(|line| line[HEADER_LEN..].to_vec()).to_vec()
}

/// What stays of an object's trimmed history lines.
pub(crate) fn spared_record(body: &[u8], seen: &mut Seen) {
    let bytes = wrapped(body);
    let read = || codec::decode::<Spared>(FORMAT, &bytes);
    let Ok(spared) = DECODING.bounds_reading(bytes.len(), read) else {
        return seen.note("unreadable");
    };
    seen.note("record");
    assert_eq!(
        codec::encode(FORMAT, &spared).unwrap(),
        bytes,
        "I4: two forms of one record"
    );
}

pub(crate) fn spared_records() -> Vec<Vec<u8>> {
    let lines = patched_lines()
        .into_iter()
        .map(|body| codec::decode(FORMAT, &wrapped(&body)).unwrap());
    let spared = Spared {
        lines: lines.collect(),
        fingerprints: vec![1, 2],
    };
    vec![codec::encode(FORMAT, &spared).unwrap()[HEADER_LEN..].to_vec()]
}

/// An excerpt as it is encoded, to reach its private states.
type ExcerptFields = (
    (ExcerptBase, u32, u64, Option<()>, Vec<String>),
    Vec<CompiledChange>,
    Vec<(String, String)>,
);

/// What a relay gets when one id joins the large segment.
static PATCHED: LazyLock<ExcerptFields> = LazyLock::new(|| {
    let base = machine().excerpt_base(None);
    let mut later = machine().clone();
    let entry = later.encode_batch(members(&later, MemberAction::Add, vec!["ada".into()]));
    applied(&mut later, &entry.unwrap());
    let mut excerpt = later.excerpt(None, Some(base));
    excerpt.pack(&later, base.version);
    positional(&to_positional(&excerpt)).unwrap()
});

pub(crate) fn patched_state(body: &[u8], seen: &mut Seen) {
    let mut fields = PATCHED.clone();
    let mut state = [&[PATCH_FORMAT; HEADER_LEN], body].concat();
    sealed(&mut state);
    fields.1[0].state = Some(state.into());
    let excerpt: Excerpt = positional(&to_positional(&fields)).unwrap();
    let unpacked = DECODING.bounds_if(Option::is_some, body.len() + Patch::VALUE_LEN_MIN, || {
        excerpt.unpacked(machine())
    });
    seen.note(unpacked.map_or("refused", |_| "applied"));
}

pub(crate) fn patched_states() -> Vec<Vec<u8>> {
    let body = &PATCHED.1[0].state.as_ref().unwrap()[HEADER_LEN..];
    let mut seen = Seen::default();
    patched_state(body, &mut seen);
    assert!(seen.0.contains_key("applied"), "a valid patch is refused");
    vec![body.to_vec()]
}
