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
            });
            return Ok(new.describe(None));
        }
        message => message,
    };
    let host = host.as_mut().ok_or("the client was not created")?;
    let before = host.flags.held.clone();
    let flags = &mut host.flags;
    let takes_lost = matches!(message, Message::TakeLost);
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
                version,
                stale,
            },
            None,
        ) => flags.held = Some(Arc::new(compile(set, version, stale)?)),
        (Message::Io { event }, Some(connection)) => connection.handle(event, payload, flags)?,
        _ => {}
    }
    let mut reply = host.describe(before.as_ref());
    if takes_lost {
        reply["lost"] = json!(host.flags.recorder.take_lost());
    }
    reply["lossWarning"] = json!(host.flags.loss_warning(log_time));
    Ok(reply)
}

fn compile(
    flags: BTreeMap<String, TestFlag>,
    version: u64,
    stale: bool,
) -> Result<ClientSnapshot, String> {
    let mut state = State {
        version,
        stale,
        ..State::default()
    };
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
