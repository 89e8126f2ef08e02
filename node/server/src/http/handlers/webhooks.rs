//! The delivery of webhooks over HTTP. Their settings are ordinary objects.

use pennon_client::api;
use pennon_editing::secrets;
use pennon_evaluator::{Fault, Version};
use pennon_raft_store::command::Kind;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::Webhook;
use serde_json::Value;

use super::pending::find;
use super::{history, preview, write};
use crate::core::Core;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};
use crate::releases::webhooks;
use crate::webhook_queues::queue::{DeliveryState, QueueCommand};
use crate::webhook_queues::{CommandError, QueueId};

/// The most changes of one object that the history can keep.
const HISTORY_MAX: usize = 10_000;

/// Puts back the secrets of a webhook that was read from a list, the history or the preview of an undo.
pub(super) async fn restore_secrets(
    call: &Call,
    write: &mut RequestedWrite,
) -> Result<(), Problem> {
    let (Kind::Webhook, Operation::Put(text)) = (write.object.kind(), &mut write.operation) else {
        return Ok(());
    };
    if !text.contains(secrets::REDACTED) {
        return Ok(());
    }
    let view = read::global(call, Consistency::Linearizable).await?.view;
    let changes = call.core()?.history(&write.object, None, HISTORY_MAX).await;
    let changes = changes.map_err(|why| Problem::unread(&why))?;
    let mut stored = vec![pennon_editing::stored::value(&view, &write.object)];
    stored.extend(changes.iter().filter_map(history::value));
    let mut webhook: Value = json::parse(text.as_bytes())?;
    secrets::restore(&mut webhook, &stored).map_err(|field| {
        let message =
            "is redacted, and the history of this webhook does not have it; give the value itself";
        Problem::faults(&[Fault::new(format!("/{field}"), message)])
    })?;
    *text = webhook.to_string().into();
    Ok(())
}

pub(crate) async fn status(call: Call) -> Result<Answer, Problem> {
    let (read, object, _, webhook) = find::<Webhook>(&call).await?;
    let body = status_of(call.core()?, object.key(), &webhook, read.decided.version).await;
    Ok(Answer::json(read.decided, json::text(&body)))
}

pub(super) async fn status_of(
    core: &Core,
    key: &str,
    webhook: &Webhook,
    version: Version,
) -> api::WebhookStatus {
    let id = QueueId::new(key, webhook);
    let queue = core.webhook_queues.latest(&id).await;
    let health = queue.health(core.sharing.time_ms());
    build!(api::WebhookStatus {
        delivered_version: queue.delivered_version().min(version.get()),
        version,
        error: health.error,
        disabled: health.is_disabled,
        failing_seconds: health.failing_seconds,
        waiting: health.waiting,
        failed: health.failed,
        dropped: health.missed.dropped,
        history_gaps: health.missed.history_gaps,
    })
}

pub(crate) async fn deliveries(call: Call) -> Result<Answer, Problem> {
    let (read, object, _, webhook) = find::<Webhook>(&call).await?;
    let id = QueueId::new(object.key(), &webhook);
    let queues = &call.core()?.webhook_queues;
    let queue = queues.latest(&id).await;
    let items = queue.deliveries.into_iter().map(|delivery| {
        let (state, next_attempt_ms) = match delivery.state {
            DeliveryState::Queued => ("queued", None),
            DeliveryState::Rejected { due_ms, .. } => ("rejected", Some(due_ms)),
            DeliveryState::Failed => ("failed", None),
        };
        build!(api::WebhookDelivery {
            id: delivery.message.id,
            event: delivery.message.event,
            version: delivery.message.version,
            state: state.into(),
            attempts: delivery.attempts,
            last_attempt_ms: delivery.failure.as_ref().map(|failure| failure.last_ms),
            error: delivery.failure.map(|failure| failure.error),
            next_attempt_ms,
            body: delivery.message.body.to_string(),
        })
    });
    let body = build!(api::WebhookDeliveries {
        items: items.collect()
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

fn refused(why: &CommandError) -> Problem {
    match why {
        CommandError::NoLeader | CommandError::Retired => {
            Problem::new(Slug::NoQuorum, why.to_string())
        }
        CommandError::Unknown => Problem::new(Slug::OutcomeUnknown, why.to_string()),
    }
}

/// Enables, redelivers or discards, as the route says.
pub(crate) async fn change_queue(call: Call) -> Result<Answer, Problem> {
    let (read, object, _, webhook) = find::<Webhook>(&call).await?;
    let event = call.param("id");
    let command = match call.route.action().1 {
        Some("redeliver") => QueueCommand::Redeliver(event.map(String::from)),
        Some("discard") => QueueCommand::Discard(event.map(String::from)),
        _ => QueueCommand::Enable,
    };
    let id = QueueId::new(object.key(), &webhook);
    let queues = &call.core()?.webhook_queues;
    let result = match call.is_dry_run() {
        true => Ok(queues.latest(&id).await.on_command(&command)),
        false => queues.command(&id, command, write::timeout(&call)?).await,
    };
    let events = result.map_err(|why| refused(&why))?;
    if let (0, Some(event)) = (events, event) {
        let detail = format!("the {object} has no undelivered event {event:?}");
        return Err(Problem::new(Slug::NotFound, detail));
    }
    if call.is_dry_run() {
        let verb = match call.route.action().1 {
            Some("discard") => "discard",
            _ => "send",
        };
        let plural = if events == 1 { "" } else { "s" };
        let summary = Some(format!("the {object} would {verb} {events} event{plural}"));
        let body = build!(api::Preview { summary });
        return Ok(preview::of_dry_run(read.decided, &body));
    }
    let body = build!(api::WebhookQueueChanged { events });
    Ok(Answer::json(read.decided, json::text(&body)))
}

pub(crate) async fn test(call: Call) -> Result<Answer, Problem> {
    let (read, object, _, webhook) = find::<Webhook>(&call).await?;
    let core = call.core()?;
    let actor = write::origin(&call)?.actor;
    let sender = &call.app.integrations.webhooks;
    let within = write::timeout(&call)?;
    let result = webhooks::test(core, sender, object.key(), &webhook, &actor, within).await;
    let body = build!(api::WebhookTest {
        delivered: result.is_ok(),
        node: core.name().into(),
        error: result.err().map(|error| error.text),
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}
