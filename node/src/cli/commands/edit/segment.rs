//! The `pennon segment` commands for members and usage.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pennon_client::api::{MembersEdit, ObjectName, PreviewRequest};
use pennon_raft_store::command::ObjectKind;
use serde_json::json;

use super::ReviewArgs;
use crate::cli::commands::objects::lists::print_rows;
use crate::cli::failure::Failure;
use crate::cli::input::{document::read_text, values::EnvArgs};
use crate::cli::remote::connection::Asking;
use crate::stored::segments_named;

#[derive(Debug, Subcommand)]
pub(crate) enum SegmentVerb {
    /// Add subjects to a segment, creating it if necessary
    Add(Members),
    /// Remove subjects from a segment's included and excluded lists
    Remove(Members),
    /// Keep subjects out of a segment, even if a rule matches
    Exclude(Members),
    /// List the flags and segments that use a segment
    Usage(Named),
}

#[derive(Args, Debug)]
pub(crate) struct Named {
    /// Key of the segment
    segment: String,
    #[command(flatten)]
    scope: EnvArgs,
}

#[derive(Args, Debug)]
pub(crate) struct Members {
    #[command(flatten)]
    named: Named,
    /// Subject keys
    #[arg(value_name = "ID", required_unless_present = "from_file")]
    ids: Vec<String>,
    /// Text or CSV file with subject keys; - for stdin
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// CSV column that holds the keys
    #[arg(long, value_name = "NAME", requires = "from_file")]
    column: Option<String>,
    #[command(flatten)]
    review: ReviewArgs,
}

impl SegmentVerb {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let (
            action,
            Members {
                named,
                ids,
                from_file,
                column,
                review,
            },
        ) = match self {
            Self::Add(members) => ("add", members),
            Self::Remove(members) => ("remove", members),
            Self::Exclude(members) => ("exclude", members),
            Self::Usage(named) => return usage(asking, &named.scope.env, &named.segment).await,
        };
        let text = from_file
            .as_deref()
            .map(read_text)
            .transpose()?
            .map(|(_, text)| text);
        let edit = build!(MembersEdit {
            environment: named.scope.env,
            segment: named.segment,
            action: action.into(),
            ids: Some(ids),
            text,
            column
        });
        let saved = review
            .save(
                asking,
                build!(PreviewRequest {
                    members: Some(edit)
                }),
                &format!("{action} subjects"),
            )
            .await;
        saved.map_err(|failure| {
            if failure.text().contains("name the one column") {
                failure.hint("Use --column NAME.")
            } else {
                failure
            }
        })
    }
}

async fn usage(asking: &Asking, environment: &str, segment: &str) -> Result<(), Failure> {
    asking
        .get(&ObjectName::new(
            ObjectKind::Segment.as_str(),
            Some(environment),
            segment,
        ))
        .await?;
    let mut users = Vec::new();
    for (kind, name) in [
        (ObjectKind::Policy, "flag"),
        (ObjectKind::Segment, "segment"),
    ] {
        let all = asking
            .list(kind, Some(environment))
            .await?
            .into_inner()
            .items
            .into_iter();
        users.extend(
            all.filter(|one| {
                segments_named(kind, &one.value.to_string())
                    .iter()
                    .any(|key| key == segment)
            })
            .map(|one| (name, one.key)),
        );
    }
    if asking.terminal.is_table() {
        return print_rows(
            asking,
            &["KIND", "KEY"],
            users
                .into_iter()
                .map(|(kind, key)| vec![kind.into(), key.into()]),
        );
    }
    let items: Vec<_> = users
        .iter()
        .map(|(kind, key)| json!({"kind": kind, "key": key}))
        .collect();
    asking.terminal.value(&json!({"items": items}))
}
