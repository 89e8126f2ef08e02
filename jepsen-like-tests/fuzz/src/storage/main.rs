//! Fuzzes the decoders of `pennon-raft-store`: what is in its log entries, snapshot records and
//! history, its files, and what peers send.
//!
//! Left out, because they have no public entry: the answers of peers, and the bodies that nodes
//! exchange beside consensus and events. `node/server/src/peer_vectors.rs` corrupts those bodies byte by byte.

#![no_main]

#[macro_use]
#[path = "../main_loop.rs"]
mod main_loop;
#[path = "../targets/mod.rs"]
mod targets;

mod backups;
mod commands;
mod events;
mod files;
mod large;
mod lists;
mod log;
mod peers;
mod relays;
mod values;

use targets::{Form, Target};

const TARGETS: &[Target] = &[
    Target {
        name: "entry",
        form: Form::Bytes(1),
        run: commands::entry,
        seeds: commands::entries,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "record",
        form: Form::Bytes(0),
        run: commands::record,
        seeds: commands::records,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "change",
        form: Form::Bytes(1),
        run: commands::change,
        seeds: commands::changes,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "snapshot_file",
        form: Form::Bytes(2),
        run: files::snapshot_file,
        seeds: files::snapshot_files,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "backup",
        form: Form::Bytes(0),
        run: backups::backup,
        seeds: backups::records,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "identity",
        form: Form::Bytes(1),
        run: files::identity,
        seeds: files::identities,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "log",
        form: Form::Bytes(2),
        run: log::log,
        seeds: log::logs,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "peer",
        form: Form::Bytes(2),
        run: peers::peer,
        seeds: peers::messages,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "packed_entry",
        form: Form::Bytes(0),
        run: large::packed_entry,
        seeds: large::packed_entries,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "patched_line",
        form: Form::Bytes(0),
        run: large::patched_line,
        seeds: large::patched_lines,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "patched_state",
        form: Form::Bytes(0),
        run: large::patched_state,
        seeds: large::patched_states,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "spared_record",
        form: Form::Bytes(0),
        run: large::spared_record,
        seeds: large::spared_records,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "updated_list",
        form: Form::Bytes(0),
        run: lists::updated_list,
        seeds: lists::updated_lists,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "event_record",
        form: Form::Bytes(0),
        run: events::event_record,
        seeds: events::event_records,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "offer",
        form: Form::Bytes(0),
        run: events::offer,
        seeds: events::offers,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "excerpt",
        form: Form::Bytes(0),
        run: relays::excerpt,
        seeds: relays::excerpts,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "stored_value",
        form: Form::Json,
        run: values::stored_value,
        seeds: values::stored_values,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "applied_file",
        form: Form::Bytes(0),
        run: values::applied_file,
        seeds: values::applied_files,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "value_schema",
        form: Form::Json,
        run: values::value_schema,
        seeds: values::value_schemas,
        answers: &[],
        cases: 0,
    },
    Target {
        name: "tail",
        form: Form::Bytes(0),
        run: values::tail,
        seeds: values::tails,
        answers: &[],
        cases: 0,
    },
];

fuzz!(TARGETS);
