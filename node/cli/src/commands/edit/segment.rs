//! The `pennon segment` commands for members and usage.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pennon_client::api::{MembersEdit, Object, ObjectName, PreviewRequest};
use pennon_editing::stored::segments_named;
use pennon_evaluator::Code;
use pennon_raft_store::command::Kind;
use serde_json::json;

use super::ReviewArgs;
use crate::commands::objects::lists::Listing;
use crate::failure::Failure;
use crate::input::document::read_text;
use crate::input::values::EnvArgs;
use crate::remote::connection::Asking;

#[derive(Debug, Subcommand)]
pub enum SegmentVerb {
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
pub struct Named {
    /// Key of the segment
    segment: String,
    #[command(flatten)]
    scope: EnvArgs,
}

#[derive(Args, Debug)]
pub struct Members {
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
    /// Create the segment in this project, or move it there
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    #[command(flatten)]
    review: ReviewArgs,
}

impl SegmentVerb {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let (action, args) = match self {
            Self::Add(members) => ("add", members),
            Self::Remove(members) => ("remove", members),
            Self::Exclude(members) => ("exclude", members),
            Self::Usage(named) => return usage(asking, &named.scope.env, &named.segment).await,
        };
        let file = args.from_file.as_deref().map(read_text).transpose()?;
        let members = Some(build!(MembersEdit {
            environment: args.named.scope.env,
            segment: args.named.segment,
            action: action.into(),
            ids: Some(args.ids),
            text: file.map(|(_, text)| text),
            column: args.column,
            project: args.project
        }));
        let request = build!(PreviewRequest { members });
        let summary = format!("{action} subjects");
        let saved = args.review.save(asking, request, &summary, &[]).await;
        saved.map_err(|failure| match failure.is(Code::AmbiguousColumn) {
            true => failure.hint("Use --column NAME."),
            false => failure,
        })
    }
}

async fn usage(asking: &Asking, environment: &str, segment: &str) -> Result<(), Failure> {
    let name = ObjectName::new(Kind::Segment.as_str(), Some(environment), segment);
    asking.get(&name).await?;
    let mut listing = Listing::default();
    for (kind, name) in [(Kind::Policy, "flag"), (Kind::Segment, "segment")] {
        let visit = |one: Object| {
            let used = segments_named(kind, &one.value.to_string());
            if used.iter().any(|key| key == segment) {
                listing
                    .items
                    .push(json!({"kind": name, "key": one.key}).into());
                listing.rows.push(vec![name.into(), one.key.into()]);
            }
        };
        asking.each(kind, Some(environment), visit).await?;
    }
    listing.print(asking, ["KIND", "KEY"])
}
