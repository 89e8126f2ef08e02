//! Who has a version: what a write with `--ack` came to, and `pennon status`.
//!
//! What must hold: whoever is missing is named, with why and with the time after which it can no
//! longer call what it has fresh; exit code 0 means that nobody is missing.

use std::time::Duration;

use clap::Args;
use pennon_client::api::{
    AbsentClients, ClientStatus, Delivery, ExposureCount, FlagStatus, Laggard, LaggardState,
    NodePart, WriteDelivery, ops,
};
use pennon_editing::findings::clients::{INCOMPLETE, remote};
use pennon_evaluator::Version;

use super::lists::moment;
use crate::failure::{Exit, Failure};
use crate::input::values::EnvArgs;
use crate::output::terminal::{
    Cell, Paint, SHOWN_MAX, counted, json_name, or_dash, shown, some_of,
};
use crate::remote::connection::CliContext;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon status --env production                    delivery status of the environment
  pennon status checkout.new-ui --env production    delivery status of a flag's last change

Exit code 7 if a connected client has not received the change, or if the node that answers lags (except with --stale).")]
pub struct StatusCommand {
    /// Flag key; omit for the whole environment
    flag: Option<String>,

    #[command(flatten)]
    scope: EnvArgs,
}

/// `pennon status`.
pub async fn status(command: StatusCommand, context: CliContext) -> Result<(), Failure> {
    let env = &command.scope.env;
    let (response, context) = match &command.flag {
        Some(flag) => {
            let status = || ops::GetFlagStatus::new(env, flag);
            let (found, context) = context.call_freshest(status).await?;
            let response = found.map(|status| (flag_headline(&status), status.delivery));
            (response, context)
        }
        None => {
            let (found, context) = context.call_freshest(|| ops::GetStatus::new(env)).await?;
            let response = found.map(|status| {
                let (last, now) = (status.changed_at, status.version);
                let headline = format!("{env}: last changed at version {last}, now at {now}");
                (headline, status.delivery)
            });
            (response, context)
        }
    };
    context.warn_of_lag();
    let (headline, delivery) = &*response;
    if context.terminal.is_table() {
        context.terminal.line(shown(headline))?;
        people(&context, delivery)?;
    } else {
        context.terminal.value(&response.json())?;
    }
    let mut laggards = delivery.laggards.iter().flatten();
    // A node that lags may not know of the last change, and then nobody has it.
    let is_unsure = context.admin.has_lagged() && !context.stale;
    match is_unsure || laggards.any(|one| one.state != LaggardState::Disconnected) {
        true => Err(Failure::silent(Exit::CheckFailed)),
        false => Ok(()),
    }
}

fn flag_headline(status: &FlagStatus) -> String {
    let on = if status.enabled {
        "enabled"
    } else {
        "disabled"
    };
    let mut text = format!("{}: {on} in {}", status.flag, status.environment);
    if let Some(audiences) = &status.off_for {
        text += &format!(", but off {audiences}");
    }
    text += &format!(", since version {}", status.config_version);
    if let Some(change) = &status.last_change {
        // A change of a prerequisite or a segment is not among the flag's own.
        if change.version != status.config_version {
            text += &format!("; last edited at version {}", change.version);
        }
        text += &format!(" by {} at {}", change.updated_by, change.updated_at);
        text.extend(change.reason.iter().map(|why| format!(": {why}")));
    }
    text.extend(seen(status.exposures.as_deref()).map(|seen| format!("\n{seen}")));
    text
}

/// How often each variant of a flag was seen; nothing when none was.
fn seen(exposures: Option<&[ExposureCount]>) -> Option<String> {
    let counts = exposures?.iter().map(|one| match &one.experiment {
        Some(experiment) => format!("{} {} (in {experiment})", one.variant, one.count),
        None => format!("{} {}", one.variant, one.count),
    });
    let counts: Vec<_> = counts.collect();
    (!counts.is_empty()).then(|| format!("exposures: {}", counts.join(", ")))
}

/// Prints the result of `--ack`, if the write waited for more than the commit.
pub fn report(context: &CliContext, waited: Option<WriteDelivery>) -> Result<(), Failure> {
    let Some(waited) = waited else { return Ok(()) };
    if let Some(why) = &waited.unconfirmed {
        let text = format!("the change is saved, but --ack could not confirm it: {why}");
        return Err(Failure::new(Exit::CheckFailed, text)
            .hint("To see which clients have it, run pennon status."));
    }
    if context.terminal.is_table() {
        match waited.r#for.as_str() {
            "applied" => context.terminal.line(nodes(&waited.delivery))?,
            "settled" => {
                let mut delivery = waited.delivery.clone();
                // After a wait that has succeeded, a remaining time would read as a reason to wait on.
                delivery.settled_in_ms.take_if(|_| waited.complete);
                people(context, &delivery)?;
                context.terminal.line(match waited.complete {
                    true => {
                        "settled: every streaming client has the change, \
                        has said goodbye or reports STALE"
                    }
                    false => {
                        "not settled within --timeout: a streaming client \
                        may still be FRESH without the change"
                    }
                })?;
            }
            _ => people(context, &waited.delivery)?,
        }
        if !waited.complete {
            context
                .terminal
                .line("the change is saved; only the wait for --ack has failed")?;
        }
    }
    match waited.complete {
        true => Ok(()),
        // What was written stands; everything is said.
        false => Err(Failure::silent(Exit::CheckFailed)),
    }
}

/// Prints who has a version within a second. The write stands, so a client that lags is no failure.
pub(crate) async fn report_briefly(
    context: &CliContext,
    environment: &str,
    version: Version,
) -> Result<(), Failure> {
    const WAIT: Duration = Duration::from_secs(1);
    let receipts = ops::GetReceipts::new(environment)
        .version(version)
        .wait(WAIT);
    match tokio::time::timeout(2 * WAIT, context.question(receipts)).await {
        Ok(Ok(receipts)) => people(context, &receipts.delivery),
        _ => context
            .terminal
            .line("who has the change is not known yet; run pennon status"),
    }
}

/// Which nodes have it.
fn nodes(delivery: &Delivery) -> String {
    let names = |wanted: fn(&NodePart) -> bool| {
        let nodes = delivery.nodes.iter().filter(|node| wanted(node));
        let names = nodes.map(|node| shown(&node.name));
        names.collect::<Vec<_>>().join(", ")
    };
    let applied = names(|node| node.applied);
    let behind = names(|node| node.answers && !node.applied);
    let silent = names(|node| !node.answers);
    let applied = Some(applied).filter(|names| !names.is_empty());
    let mut text = format!("applied on {}", applied.as_deref().unwrap_or("no node"));
    for (what, which) in [("pending on", behind), ("no response from", silent)] {
        if !which.is_empty() {
            text += &format!("; {what} {which}");
        }
    }
    text
}

/// Which evaluators have it, and who is missing.
fn people(context: &CliContext, delivery: &Delivery) -> Result<(), Failure> {
    let terminal = &context.terminal;
    terminal.line(summary(delivery))?;
    let all = delivery.laggards.as_deref().unwrap_or_default();
    // A rejected client is in the table below.
    let absent = delivery.absent.iter().flat_map(|absent| &absent.clients);
    let absent = Vec::from_iter(absent.take(SHOWN_MAX).map(|client| &client.id));
    let mut lagging = Vec::from_iter(all.iter().take(SHOWN_MAX));
    lagging.retain(|one| one.state != LaggardState::Disconnected || !absent.contains(&&one.id));
    if !lagging.is_empty() {
        let rows = lagging.into_iter().map(row);
        let header = ["LAGGARD", "STATE", "NODE", "VERSION", "SEEN", "STALE IN"];
        terminal.line(terminal.table(&header, rows))?;
    }
    terminal.more(delivery.laggards_total.unwrap_or_default() as usize)?;
    if let Some(absent) = delivery
        .absent
        .as_ref()
        .filter(|all| !all.clients.is_empty())
    {
        let rows = absent.clients.iter().take(SHOWN_MAX).map(absent_row);
        let header = ["CLIENT", "STATE", "SERVICE", "VERSION", "LAST SEEN"];
        terminal.line(terminal.table(&header, rows))?;
        terminal.more((absent.out_of_contact + absent.rejected) as usize)?;
    }
    if let Some(doubt) = doubt(delivery) {
        terminal.line(doubt)?;
    }
    if all
        .iter()
        .any(|one| one.state == "needs-upgrade".to_owned().into())
    {
        return terminal.line(
            "clients that need an upgrade cannot read this change and serve the default in their \
             code",
        );
    }
    match delivery.settled_in_ms {
        Some(0) | None => Ok(()),
        Some(ms) => terminal.line(format!(
            "within {} every client is up to date or reports STALE",
            seconds(Duration::from_millis(ms))
        )),
    }
}

fn summary(delivery: &Delivery) -> String {
    let connected = usize::try_from(delivery.connected.unwrap_or(0)).unwrap_or(usize::MAX);
    let is_whole = delivery.nodes.iter().all(|node| node.answers);
    let laggards = delivery.laggards.iter().flatten();
    let have = delivery.acknowledged.unwrap_or(0);
    let known = format!(
        "delivered to {have} of {}",
        counted(connected, "connected client")
    );
    let in_all = connected + delivery.polled.unwrap_or(0) as usize;
    let relays = delivery.relays.unwrap_or(0) as usize;
    let is_to_all = delivery.to_all == Some(true) && in_all + relays > 0;
    let mut parts = vec![match connected {
        _ if is_to_all && in_all == 0 => format!("delivered to all: {}", counted(relays, "relay")),
        _ if is_to_all => format!("delivered to all: {}", counted(in_all, "client")),
        0 if is_whole && delivery.remote_services.is_some() => "no client streams".to_owned(),
        0 if is_whole => "no client is connected".to_owned(),
        0 => "no client is connected to the reachable nodes".to_owned(),
        _ if is_whole => known,
        _ => format!("{known} on the reachable nodes"),
    }];
    let absent = delivery.absent.clone().unwrap_or_default();
    let is_rejected = |id: &String| absent.clients.iter().any(|client| client.id == *id);
    let streamless =
        laggards.filter(|one| one.state == LaggardState::Disconnected && !is_rejected(&one.id));
    let part = |count: Option<u64>, what: &str| {
        Some(format!("{} {what}", count.filter(|count| *count > 0)?))
    };
    parts.extend(part(
        delivery.polled.filter(|_| !is_to_all),
        "got it by polling",
    ));
    if let Some(services) = &delivery.remote_services {
        parts.push(shown(&remote(services)));
    }
    parts.extend(part(delivery.unnamed, "unnamed (status unknown)"));
    parts.extend(part(
        Some(streamless.count() as u64),
        "polling or just disconnected may lack it",
    ));
    parts.extend(part(absent.unconfirmed, "just connected"));
    parts.extend(missed(&absent).map(|missed| format!("{missed} may serve the old value")));
    parts.extend(part(absent.unknown_refused, "unknown and rejected"));
    if let Some(services) = &absent.closed_without_goodbye {
        let names = shown(&some_of(&Vec::from_iter(services.keys().cloned()), 5));
        let what = format!("closed without a goodbye ({names})");
        parts.extend(part(Some(services.values().sum()), &what));
    }
    parts.extend(part(absent.forgotten, "forgotten"));
    if absent.recovered == Some(true) {
        parts.push(
            "clients that have not returned since the client list was lost are unknown".into(),
        );
    } else if absent.incomplete == Some(true) {
        parts.push(INCOMPLETE.into());
    }
    parts.push(nodes(delivery));
    parts.join("; ")
}

/// `2 out of contact and 1 rejected`.
fn missed(absent: &AbsentClients) -> Option<String> {
    match (absent.out_of_contact, absent.rejected) {
        (0, 0) => None,
        (silent, 0) => Some(format!("{silent} out of contact")),
        (0, rejected) => Some(format!("{rejected} rejected")),
        (silent, rejected) => Some(format!("{silent} out of contact and {rejected} rejected")),
    }
}

fn absent_row(client: &ClientStatus) -> Vec<Cell> {
    vec![
        client.id.as_str().into(),
        super::clients::absence(super::clients::state_name(client).into(), client.excused),
        or_dash(client.service.as_ref()).into(),
        or_dash(Some(client.version).filter(|version| *version > 0)).into(),
        or_dash(client.last_seen_at.as_deref().map(moment)).into(),
    ]
}

/// Why there may be somebody whom nobody can name, and for how long.
fn doubt(delivery: &Delivery) -> Option<String> {
    let of = delivery.nodes.iter().filter_map(|node| {
        let time = node.doubt.filter(|time| !time.is_zero())?;
        Some((shown(&node.name), time))
    });
    let (names, times): (Vec<_>, Vec<_>) = of.unzip();
    let longest = times.into_iter().max()?;
    Some(format!(
        "{} may have untracked clients (unnamed and disconnected, connected before a restart, or served by a removed node), which may treat an older version as fresh for {}",
        names.join(", "),
        seconds(longest)
    ))
}

fn row(laggard: &Laggard) -> Vec<Cell> {
    let paint = match laggard.state {
        LaggardState::Disconnected => Paint::Warn,
        _ => Paint::Bad,
    };
    vec![
        laggard.id.as_str().into(),
        Cell::painted(json_name(&laggard.state), paint),
        laggard.node.as_str().into(),
        // A short-lived client can leave before its first receipt.
        or_dash((laggard.version != Version::ZERO).then(|| laggard.version.to_string())).into(),
        or_dash(laggard.last_seen.map(|time| seconds(time) + " ago")).into(),
        or_dash(laggard.fresh_for.map(stale_in)).into(),
    ]
}

fn stale_in(time: Duration) -> String {
    match time.is_zero() {
        true => "already".to_owned(),
        false => seconds(time),
    }
}

fn seconds(time: Duration) -> String {
    format!("{}.{} s", time.as_secs(), time.subsec_millis() / 100)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::connection::decode;
    use serde_json::{Value, json};

    #[test]
    fn a_laggard_without_time_left_is_already_stale() {
        let times = [0, 1_250].map(|ms| stale_in(Duration::from_millis(ms)));
        assert_eq!(times, ["already", "1.2 s"]);
    }

    #[test]
    fn nodes_are_told_apart() {
        let node = |name: &str, answers: bool, applied: bool| json!({"name": name, "answers": answers, "applied": applied});
        let all = json!({"nodes": [node("n1", true, true), node("n2", true, false), node("n3", false, false)]});
        assert_eq!(
            nodes(&decode(&all).unwrap()),
            "applied on n1; pending on n2; no response from n3"
        );
        assert_eq!(
            nodes(&decode(&json!({"nodes": []})).unwrap()),
            "applied on no node"
        );
    }

    #[test]
    fn a_node_that_cannot_name_everybody_says_so() {
        let said = |nodes: Value| doubt(&decode(&json!({ "nodes": nodes })).unwrap());
        let node = |name: &str, ms: u64| json!({"name": name, "doubt_ms": ms});
        let one = said(json!([node("n1", 0), node("n2", 4_260)])).unwrap();
        assert!(one.starts_with("n2 may have untracked clients") && one.ends_with("for 4.2 s"));
        let two = said(json!([node("n1", 900), node("n2", 4_260), node("n3", 10)])).unwrap();
        assert!(two.starts_with("n1, n2, n3 may have untracked") && two.ends_with("for 4.2 s"));
        assert_eq!(said(json!([node("n2", 0)])), None);
    }

    #[test]
    fn variants_that_were_seen_are_counted() {
        let body = json!({"exposures": [
            {"flag": "f", "variant": "off", "count": 7},
            {"flag": "f", "variant": "on", "count": 12, "experiment": "e"},
        ]});
        let seen = |body: &Value| {
            let counts: Option<Vec<_>> = decode(&body["exposures"]).unwrap();
            seen(counts.as_deref())
        };
        let said = seen(&body);
        assert_eq!(said.as_deref(), Some("exposures: off 7, on 12 (in e)"));
        for nothing in [
            json!({"exposures": []}),
            json!({"exposures": null}),
            json!({}),
        ] {
            assert_eq!(seen(&nothing), None);
        }
    }

    #[test]
    fn a_summary_counts_those_who_have_it() {
        let of = |connected: u64, acknowledged: u64, unnamed: u64| {
            let nodes = json!([{"name": "n1", "answers": true, "applied": true}]);
            let body = json!({"connected": connected, "acknowledged": acknowledged, "unnamed": unnamed, "to_all": connected == acknowledged, "nodes": nodes});
            summary(&decode(&body).unwrap())
        };
        assert_eq!(of(0, 0, 0), "no client is connected; applied on n1");
        assert!(of(3, 3, 0).starts_with("delivered to all: 3 clients; "));
        assert!(of(3, 2, 1).starts_with("delivered to 2 of 3 connected clients; 1 unnamed"));
        assert_eq!(seconds(Duration::from_millis(4_260)), "4.2 s");
    }

    #[test]
    fn a_summary_says_when_absent_clients_may_be_unknown() {
        let absent = json!({"out_of_contact": 0, "rejected": 0, "probably_exited": 0, "clients": [], "incomplete": true});
        let body = json!({"connected": 1, "acknowledged": 1, "nodes": [], "absent": absent});
        let said = summary(&decode(&body).unwrap());
        assert!(said.contains(INCOMPLETE), "{said}");
        assert!(
            said.starts_with("delivered to 1 of 1 connected client; "),
            "{said}"
        );
    }

    #[test]
    fn a_summary_counts_those_that_closed_without_a_goodbye() {
        let closed = json!({"billing": 2, "shop": 4});
        let absent = json!({"out_of_contact": 0, "rejected": 0, "probably_exited": 1, "clients": [], "closed_without_goodbye": closed});
        let body = json!({"connected": 20, "acknowledged": 20, "to_all": false, "absent": absent});
        let said = summary(&decode(&body).unwrap());
        let expected =
            "delivered to 20 of 20 connected clients; 6 closed without a goodbye (billing, shop); ";
        assert!(said.starts_with(expected), "{said}");
    }

    #[test]
    fn pollers_that_have_the_version_are_counted() {
        let said = |to_all| {
            summary(&decode(&json!({"connected": 0, "polled": 4, "to_all": to_all})).unwrap())
        };
        assert!(said(true).starts_with("delivered to all: 4 clients; applied"));
        assert!(said(false).contains("; 4 got it by polling; "));
    }

    #[test]
    fn a_poller_that_serves_the_old_version_as_fresh_is_not_all() {
        let nodes = json!([{"name": "n1", "answers": true, "applied": true}]);
        let laggards = json!([{"id": "p", "state": "disconnected", "node": "n1", "version": 3, "fresh_for_ms": 900}]);
        let body = json!({"connected": 2, "acknowledged": 2, "laggards": laggards, "nodes": nodes});
        let said = summary(&decode(&body).unwrap());
        assert!(
            said.starts_with("delivered to 2 of 2 connected clients; 1 polling"),
            "{said}"
        );
    }

    #[test]
    fn who_is_connected_to_a_silent_node_may_be_missing() {
        let of = |connected: u64| {
            let silent = json!([{"name": "n1", "answers": false, "applied": false}]);
            summary(
                &decode(
                    &json!({"connected": connected, "acknowledged": connected, "nodes": silent}),
                )
                .unwrap(),
            )
        };
        assert!(of(0).starts_with("no client is connected to the reachable nodes; "));
        let some = of(2);
        assert!(some.starts_with("delivered to 2 of 2 connected clients on the reachable nodes; "));
        assert!(some.ends_with("no response from n1"));
    }
}
