//! The API as callers see it: a node in memory, and each file about one part of what it answers.
//!
//! One binary, since the node is compiled into each. `support` holds every answer against `/openapi.json`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test that cannot go on fails"
)]

mod access;
mod admin_client;
mod agenda;
mod alerts;
mod applications;
mod approvers;
mod backup;
mod cleanup;
mod code_defaults;
mod codes;
mod conditional;
mod contexts;
mod counts;
mod degraded;
mod deployments;
mod derived;
mod editing;
mod experiments;
mod explain;
mod exposures;
mod finality;
mod findings;
mod formats;
mod guards;
mod hidden_environments;
mod history;
mod host_values;
mod import;
mod json_encodings;
mod kill_switch;
mod late_outcomes;
mod live_reviews;
mod markers;
mod metadata;
mod neighbors;
mod ofrep_stream;
mod openfeature;
mod page_reports;
mod projects;
mod receipts;
mod redraws;
mod refusals;
mod releases;
mod reviews;
mod rollouts;
mod server_only;
mod settings;
mod shared_objects;
mod stock_providers;
mod stop_verdicts;
mod stream;
mod support;
mod surface;
mod typed_edits;
mod values;
mod verdicts;
mod warnings;
mod write_paths;
