//! Handles the JSON messages, and describes the client in each reply.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use pennon_client_core::cache::{self, CacheWarning};
use pennon_client_core::exposures::{CAPACITY_DEFAULT, check_capacity};
use pennon_client_core::platform::clock::Clock;
use pennon_client_core::snapshot::changes::Change;
use pennon_client_core::snapshot::held::ClientSnapshot;
use pennon_client_core::testing::{Flag, State};
use pennon_evaluator::{FlagKey, Freshness};
use serde_json::{Value, json};

use crate::clock::{HostClock, to_ms};
use crate::connection::Connection;
use crate::flags::Flags;
use crate::messages::{Message, TestFlag};

pub(crate) struct Host {
    pub(crate) flags: Flags,
    /// None in a test client.
    connection: Option<Connection>,
    /// What a test client's flags are set on top of: its snapshot file, if it has one.
    test_base: State,
}

pub(crate) fn handle(host: &mut Option<Host>, message: &[u8], payload: &[u8]) -> Vec<u8> {
    let reply = reply(host, message, payload);
    let reply = reply.unwrap_or_else(|why| {
        let fault = why.downcast_ref().map(CacheWarning::fault);
        json!({ "error": why.to_string(), "code": fault.map(|fault| fault.as_str()) })
    });
    reply.to_string().into_bytes()
}

fn reply(host: &mut Option<Host>, message: &[u8], payload: &[u8]) -> Result<Value, Box<dyn Error>> {
    let message = match serde_json::from_slice(message)? {
        Message::New {
            exposures,
            policy,
            capacity,
        } => {
            let capacity = capacity.map_or(CAPACITY_DEFAULT, |capacity| capacity as usize);
            check_capacity(capacity)?;
            let new = host.insert(Host {
                flags: Flags::new(policy.into(), exposures.into(), capacity),
                connection: None,
                test_base: State::default(),
            });
            return Ok(new.describe(None));
        }
        message => message,
    };
    let host = host.as_mut().ok_or("the client was not created")?;
    let before = host.flags.held.clone();
    let flags = &mut host.flags;
    let takes_lost = matches!(message, Message::TakeLost);
    let asks_for_reads = matches!(message, Message::Reads);
    let log_time = match message {
        Message::LogLosses | Message::TakeLost => Duration::MAX,
        _ => HostClock.now(),
    };
    match (message, &mut host.connection) {
        (Message::Connect { settings }, connection) => {
            if let Some(name) = &settings.host {
                flags.recorder.supply_host(name);
            }
            *connection = Some(Connection::new(*settings)?);
        }
        (Message::Pin { pin }, _) => flags.pins.extend(before.clone().map(|held| (pin, held))),
        (Message::Unpin { pin }, _) => drop(flags.pins.remove(&pin)),
        (
            Message::SetFlags {
                flags: set,
                removed,
                version,
                stale,
            },
            None,
        ) => {
            let state = State {
                version,
                stale,
                ..host.test_base.clone()
            };
            flags.held = Some(Arc::new(compile(state, set, &removed)?));
            flags.recorder.log_reads();
        }
        (Message::LoadSnapshot, None) => {
            let state = State::from_snapshot(payload)?;
            flags.held = Some(Arc::new(state.hold(state.load()?)));
            host.test_base = state;
        }
        (Message::Io { event, random }, Some(connection)) => {
            if let Some(random) = random {
                connection.renew_id_prefix(random);
            }
            connection.handle(event, payload, flags)?;
        }
        _ => {}
    }
    let mut reply = host.describe(before.as_ref());
    if takes_lost {
        reply["lost"] = json!(host.flags.recorder.take_lost());
    }
    if asks_for_reads {
        // As text, because JavaScript would round the large integers of a reply.
        reply["reads"] = json!(serde_json::to_string(&host.flags.recorder.reads())?);
    }
    reply["lossWarning"] = json!(host.flags.loss_warning(log_time));
    Ok(reply)
}

fn compile(
    mut state: State,
    flags: BTreeMap<String, TestFlag>,
    removed: &[String],
) -> Result<ClientSnapshot, String> {
    // No flag has an invalid key, so there is nothing to remove for one.
    let valid = removed
        .iter()
        .filter_map(|key| FlagKey::try_from(key.as_str()).ok());
    state.removed.extend(valid);
    for (key, flag) in flags {
        let valid = FlagKey::try_from(key.as_str());
        state.flags.insert(
            valid.map_err(|why| format!("invalid flag key {key:?}: {why}"))?,
            Flag {
                value: flag.value,
                by_subject: flag.by_subject,
                track: flag.track,
                changed_at: flag.changed_at,
            },
        );
    }
    Ok(state.hold(state.load()?))
}

impl Host {
    pub(crate) fn encode_cache(&self) -> Option<Vec<u8>> {
        let (held, identity) = (
            self.flags.held.as_ref()?,
            &self.connection.as_ref()?.identity,
        );
        cache::encode(held, identity, HostClock.time_of_day()?)
    }

    /// `Reply` in `src/core.ts`.
    fn describe(&mut self, before: Option<&Arc<ClientSnapshot>>) -> Value {
        let (held, now) = (self.flags.held.as_ref(), HostClock.now());
        let change = held.and_then(|held| Change::of_held(before.map(Arc::as_ref), held));
        let counters = self.flags.recorder.counters();
        let mut reply = json!({
            "status": {
                "version": held.map(|held| held.snapshot.version()),
                "fresh": held.is_some_and(|held| held.freshness(now).1 == Freshness::Fresh),
                "ageMs": held.and_then(|held| held.age_max(now)).map(to_ms),
                "exposures": {
                    "recorded": counters.recorded,
                    "sent": counters.sent,
                    "rejected": counters.rejected,
                    "dropped": counters.dropped,
                },
            },
            "boundMs": held.map(|held| to_ms(held.bound())),
            "published": held.map(Arc::as_ptr) != before.map(Arc::as_ptr),
            "change": change.map(|change| json!({"version": change.version(), "flags": change.flags()})),
            "settled": self.flags.recorder.settled(),
        });
        match &mut self.connection {
            Some(connection) => connection.describe(&mut reply),
            None => {
                let queued = std::iter::from_fn(|| self.flags.next_event());
                reply["events"] = json!(queued.map(|(event, _)| event).collect::<Vec<_>>());
            }
        }
        reply
    }
}
