//! Webhooks that fail, are disabled, or have lost events.

use pennon_client::api::{Finding, WebhookStatus};

use super::{Severity, or_good};
use crate::present::words::counted;

pub fn webhooks(all: &[(&str, WebhookStatus)]) -> Vec<Finding> {
    let mut found = Vec::new();
    if all.is_empty() {
        return found;
    }
    for (key, status) in all {
        for WebhookProblem {
            text,
            remedy,
            is_retried,
        } in webhook_problems(key, status)
        {
            let severity = if is_retried {
                Severity::Warning
            } else {
                Severity::Bad
            };
            found.push(
                severity
                    .finding("webhooks", format!("webhook {key}: {text}"))
                    .with_remedy(remedy),
            );
        }
    }
    or_good(
        found,
        "webhooks",
        format!("webhooks: {}, none failing", all.len()),
    )
}

/// Something that is wrong with a webhook.
pub struct WebhookProblem {
    pub text: String,
    pub remedy: String,
    /// Whether it can end without an admin.
    pub is_retried: bool,
}

pub fn webhook_problems(key: &str, status: &WebhookStatus) -> Vec<WebhookProblem> {
    let events = |count: u64| counted(count as usize, "event");
    let mut found = Vec::new();
    if status.disabled {
        found.push(WebhookProblem {
            text: format!(
                "disabled after 410 Gone; {} waiting",
                events(status.waiting)
            ),
            remedy: format!(
                "Delete it, or repair the receiver and run: pennon webhook enable {key}"
            ),
            is_retried: false,
        });
    } else if let Some(error) = &status.error {
        found.push(WebhookProblem {
            text: format!("retrying: {error}"),
            remedy: format!("See: pennon webhook deliveries {key}"),
            is_retried: true,
        });
    }
    if status.failed > 0 {
        found.push(WebhookProblem {
            text: format!("gave up on {}", events(status.failed)),
            remedy: format!(
                "Run: pennon webhook redeliver {key}, or: pennon webhook discard {key}"
            ),
            is_retried: false,
        });
    }
    if status.dropped > 0 || status.history_gaps > 0 {
        found.push(WebhookProblem {
            text: format!(
                "lost events after version {}: {} dropped, {} in the history",
                status.delivered_version,
                status.dropped,
                counted(status.history_gaps as usize, "gap")
            ),
            remedy: format!(
                "Bring the receiver up to date, then run: pennon webhook discard {key}"
            ),
            is_retried: false,
        });
    }
    found
}
