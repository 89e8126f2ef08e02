//! The part of N12 that is about tokens: one that is in use is revoked, and its holder gets another one. It acted when
//! the holder noticed: his stream was ended, or he was refused.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use serde_json::Value;
use tokio::time::Instant;

use super::fleet::{Fleet, LOOK_MAX};
use super::{Act, TARGET_MAX};
use crate::failure::{Failure, Result};
use crate::history::{Event, TokenSeen};
use crate::http1::Call;
use crate::workloads::access::token_of;
use pennon_client::admin::NewToken;

/// How long a holder may take to notice. His node may be cut off, and then it is right that he does not.
const NOTICED_MAX: Duration = Duration::from_secs(10);
/// Longest time until it is known whether a write about a token happened.
const KNOWN_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn perform(act: &mut Act) -> Result<()> {
    let fleet = Arc::clone(&act.arena.fleet);
    let wallet = fleet.wallet().clone();
    let dice = act.random.random_range(0..wallet.len().max(1));
    let taken = act.wait_for(TARGET_MAX, || wallet.take(dice));
    let taken = taken.await;
    let (holder, token) = taken.ok_or_else(|| Failure::new("no token is in use"))?;
    act.asked(&[]);
    let revoked = revoke(&fleet, &token).await;
    let noticed = act.wait_for(NOTICED_MAX, || wallet.is_over(holder).then_some(()));
    let noticed = noticed.await.is_some();
    let new = token_of(holder, wallet.len(), super::fleet::ENVIRONMENT);
    create(&fleet, &new).await?;
    wallet.renew(holder, new);
    revoked?;
    match noticed {
        true => act.acted(format!("the holder of {} noticed", token.id()), 1),
        false => act.acted(format!("the holder of {} noticed nothing", token.id()), 0),
    }
    Ok(())
}

/// Creates a token through whichever node takes it, and writes that down.
///
/// # Errors
/// When that is not known within a minute.
pub async fn create(fleet: &Fleet, token: &NewToken) -> Result<()> {
    let path = format!("/v1/tokens/{}", token.id());
    let call = Call::put(&path, &token.value()).if_absent();
    turn(fleet, token, &call, false).await
}

async fn revoke(fleet: &Fleet, token: &NewToken) -> Result<()> {
    let call = Call::delete(format!("/v1/tokens/{}", token.id()));
    turn(fleet, token, &call.header("if-match", "*"), true).await
}

pub(crate) async fn turn(
    fleet: &Fleet,
    token: &NewToken,
    call: &Call,
    revoked: bool,
) -> Result<()> {
    let word = if revoked { "revoked" } else { "made" };
    // Known again by it, so that it happens once whoever is asked.
    let call = call.clone().request_id(&format!("{word}-{}", token.id()));
    let invoked = fleet.recorder().now();
    let end = Instant::now() + KNOWN_MAX;
    let mut version = None;
    let mut why = Failure::new("no node runs");
    while version.is_none() && Instant::now() < end {
        for at in fleet.alive() {
            match fleet.ask(at, &call, LOOK_MAX).await {
                Ok(answer) => version = answer["version"].as_u64(),
                Err(refused) => why = refused,
            }
            if version.is_some() {
                break;
            }
        }
        if version.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
    }
    let value: Value = token.value();
    fleet.recorder().add_event(Event::Token(TokenSeen {
        token: token.id().into(),
        kind: value["kind"].as_str().unwrap_or_default().into(),
        invoked,
        completed: fleet.recorder().now(),
        version,
        revoked,
    }));
    match version {
        Some(_) => Ok(()),
        None => Err(Failure::during(format!("{} being {word}", token.id()), why)),
    }
}
