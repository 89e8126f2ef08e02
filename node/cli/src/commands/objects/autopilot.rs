//! `pennon autopilot set`.

use clap::Subcommand;
use pennon_client::api::{Expected, ObjectName};
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::AutopilotConfig;
use serde_json::json;

use crate::commands::write::{self, WriteArgs};
use crate::failure::{Exit, Failure};
use crate::input::values::{seconds, set_given};
use crate::remote::connection::CliContext;

/// The leader may store the first target at the same moment.
const RETRIES_MAX: usize = 3;

#[derive(Debug, Subcommand)]
pub enum AutopilotVerb {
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
        #[arg(long, value_name = "DURATION", value_parser = seconds)]
        remove_after: Option<u32>,
        #[command(flatten)]
        why: WriteArgs,
    },
}

impl AutopilotVerb {
    pub(super) async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let Self::Set {
            voters,
            remove_after,
            why,
        } = self;
        let place = ObjectName::new(Kind::Autopilot.as_str(), None, AutopilotConfig::KEY);
        let mut retries = 0..RETRIES_MAX;
        loop {
            let (mut value, precondition) = match context.find(&place).await? {
                Some(found) => (found.value, Expected::At(found.version)),
                None => (json!({}), Expected::Absent),
            };
            let given = json!({"voters": voters, "remove_after_seconds": remove_after});
            set_given(&mut value, &given);
            match write::put_expecting(context, &place, &value, precondition, &why).await {
                Err(failure) if failure.exit() == Exit::Conflict && retries.next().is_some() => {}
                answer => {
                    let option = |pointer: &str| match pointer {
                        "/voters" => Some("--voters".into()),
                        _ => Some("--remove-after".into()),
                    };
                    let Some(written) = answer.map_err(|failure| failure.with_places(option))?
                    else {
                        return Ok(());
                    };
                    let say = |(_, version)| format!("{value} as version {version}");
                    return write::report(context, "autopilot", &written, say);
                }
            }
        }
    }
}
