//! `pennon autopilot set`.

use clap::Subcommand;
use http::Method;
use pennon_client::api::Object;
use pennon_raft_store::command::ObjectKind;
use pennon_raft_store::values::AutopilotConfig;
use serde_json::json;

use crate::cli::commands::write::{self, Precondition, ReasonArgs};
use crate::cli::failure::{Exit, Failure};
use crate::cli::input::values::seconds;
use crate::cli::remote::connection::Asking;
use crate::cli::remote::place::Place;

/// The leader may store the first target at the same moment.
const RETRIES_MAX: usize = 3;

#[derive(Debug, Subcommand)]
pub(crate) enum AutopilotVerb {
    /// Set the voter target or the removal time, and keep the other
    #[command(
        arg_required_else_help = true,
        after_help = "Examples:
  pennon autopilot set --voters 5
  pennon autopilot set --remove-after 1h
  pennon autopilot get cluster

These apply while the leader runs with pennon serve --autopilot."
    )]
    Set {
        /// Number of voters: 1, 3, 5, 7 or 9
        #[arg(long, value_name = "N")]
        voters: Option<u32>,
        /// Remove a learner, or replace a voter, that has been unreachable for this long [default: 10m]
        #[arg(long, value_name = "TIME", value_parser = seconds)]
        remove_after: Option<u32>,
        #[command(flatten)]
        why: ReasonArgs,
    },
}

impl AutopilotVerb {
    pub(super) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let Self::Set {
            voters,
            remove_after,
            why,
        } = self;
        let (place, mut retries) = (
            Place::new(ObjectKind::Autopilot, None, AutopilotConfig::KEY),
            0..RETRIES_MAX,
        );
        loop {
            let (mut value, precondition) = match asking.get::<Object>(&place.path).await {
                Err(failure) if failure.exit() == Exit::NotFound => {
                    (json!({}), Precondition::Absent)
                }
                found => found.map(|found| (found.value, Precondition::At(found.version)))?,
            };
            for (name, given) in [("voters", voters), ("remove_after_seconds", remove_after)] {
                if let Some(given) = given {
                    value[name] = given.into();
                }
            }
            let path = why.onto(asking, place.path.clone());
            match write::send(asking, Method::PUT, path, Some(&precondition), Some(&value)).await {
                Err(failure) if failure.exit() == Exit::Conflict && retries.next().is_some() => {}
                answer => {
                    let option = |pointer: &str| {
                        Some(
                            if pointer == "/voters" {
                                "--voters"
                            } else {
                                "--remove-after"
                            }
                            .to_owned(),
                        )
                    };
                    return write::report(
                        asking,
                        "autopilot",
                        &answer.map_err(|failure| failure.with_places(option))?,
                        |(_, version)| format!("{value} as version {version}"),
                    );
                }
            }
        }
    }
}
