//! `pennon webhook create` and `status`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::Subcommand;
use http::Method;
use pennon_client::api::WebhookStatus;
use pennon_raft_store::command::ObjectKind;
use pennon_raft_store::values::Webhook;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;

use crate::cli::commands::write::{self, Precondition, ReasonArgs};
use crate::cli::failure::Failure;
use crate::cli::output::terminal::shown;
use crate::cli::remote::connection::{Asking, decode};
use crate::cli::remote::place::Place;

#[derive(Debug, Subcommand)]
pub(crate) enum WebhookVerb {
    /// Create a webhook and print its signing secret
    Create {
        /// Key of the webhook
        key: String,
        /// URL to post to; the nodes' --webhook-allow must cover it
        destination: String,
        /// Send Slack messages instead of JSON events
        #[arg(long)]
        slack: bool,
        /// Only these groups of events [default: all]
        #[arg(long, value_name = "GROUP,…", value_delimiter = ',', value_parser = Webhook::GROUPS)]
        events: Vec<String>,
        /// Only events that affect these environments [default: all]
        #[arg(short, long, value_name = "ENV,…", value_delimiter = ',')]
        env: Vec<String>,
        #[command(flatten)]
        why: ReasonArgs,
    },
    /// Show how far delivery has come
    Status {
        /// Key of the webhook
        key: String,
    },
}

impl WebhookVerb {
    pub(super) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let (terminal, path) = (&asking.terminal, |key: &str| {
            Place::new(ObjectKind::Webhook, None, key).path
        });
        let (body, text) = match self {
            Self::Create {
                key,
                destination,
                slack,
                events,
                env,
                why,
            } => {
                let secret = format!(
                    "whsec_{}",
                    BASE64_STANDARD.encode(rand::make_rng::<StdRng>().random::<[u8; 32]>())
                );
                let value = json!(build!(Webhook {
                    url: destination,
                    secret: secret.clone(),
                    slack,
                    events,
                    environments: env
                }));
                let mut body = write::send(
                    asking,
                    Method::PUT,
                    why.onto(asking, path(&key)),
                    Some(&Precondition::Absent),
                    Some(&value),
                )
                .await?
                .into_body();
                body["secret"] = secret.as_str().into();
                (body, secret)
            }
            Self::Status { key } => {
                let body = asking.read(&format!("{}/status", path(&key))).await?;
                let WebhookStatus {
                    delivered_version,
                    version,
                    error,
                    ..
                } = decode(&body)?;
                (
                    body,
                    format!(
                        "delivered up to version {delivered_version} of {version}{}",
                        error.map_or(String::new(), |why| format!("; retrying: {why}"))
                    ),
                )
            }
        };
        if terminal.is_table() {
            terminal.line(shown(&text))
        } else {
            terminal.value(&body)
        }
    }
}
