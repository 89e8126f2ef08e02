//! `pennon dev --demo`: what a team does to the sample shop in two minutes, through the API that everybody uses.
//!
//! Only the requests and the visitors are made up. Steps, rollbacks, receipts and counts are the cluster's own.

mod shop;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use jiff::{Timestamp, ToSpan, Zoned};
use pennon_cli::failure::{Exit, Failure};
use pennon_cli::output::terminal::shown;
use pennon_cli::remote::connection::CliContext;
use pennon_client::admin::Ack;
use pennon_client::api::{Approval, ObjectName, WriteOperation, ops};
use pennon_editing::present::title;
use pennon_raft_store::command::Kind;
use pennon_raft_store::values::PendingChange;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

pub(super) use self::shop::Shop;
use super::screen;

const ENVIRONMENT: &str = "production";

/// The flag of a rollout, and the metric that guards it.
struct Release {
    flag: &'static str,
    description: &'static str,
    metric: &'static str,
    success: &'static str,
}

const HEALTHY: Release = Release {
    flag: "checkout.saved-cards",
    description: "Pay with a saved card",
    metric: "payment-ok",
    success: "The payment went through",
};

const HARMFUL: Release = Release {
    flag: "search.typo-tolerance",
    description: "Correct typing errors in searches; has a bug",
    metric: "search-ok",
    success: "The search found something",
};

const KILLED: &str = "ops.image-resizing";

/// Before the harmful rollout, and from then to the kill switch. A newcomer first has to open the console.
const PAUSES: [Duration; 2] = [Duration::from_secs(25), Duration::from_secs(45)];

/// Adds projects, owners and the two releases to the change set of the sample.
pub(super) fn extend(sample: &mut Vec<Value>) {
    let put = |kind: &str, key: &str, value: Value| json!({"op": "put", "kind": kind, "key": key, "expected_version": 0, "value": value});
    for release in [HEALTHY, HARMFUL] {
        let flag = json!({
            "type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off",
            "description": release.description,
        });
        let off = json!({"enabled": true, "default": {"variant": "off"}});
        let mut policy = put("policy", release.flag, off);
        policy["environment"] = ENVIRONMENT.into();
        let metric = json!({"kind": "conversion", "description": release.success});
        sample.extend([
            put("flag", release.flag, flag),
            policy,
            put("metric", release.metric, metric),
        ]);
    }
    for change in sample {
        let key = change["key"].as_str().unwrap_or_default().to_owned();
        if change["kind"] == "flag" {
            let project = match key.split('.').next() {
                Some("checkout" | "payments" | "pricing") => "checkout",
                Some("search") => "search",
                _ => "storefront",
            };
            change["value"]["project"] = project.into();
            change["value"]["owner"] = format!("team-{project}").into();
            if key == "payments.apple-pay" {
                let overdue = Zoned::now().date().saturating_sub(10.days());
                change["value"]["remove_by"] = overdue.to_string().into();
            }
        } else if change["kind"] == "environment" && key == ENVIRONMENT {
            change["value"]["name"] = "Production (sample)".into();
            change["value"]["description"] =
                "Sample traffic: the clients and visitors here are those of pennon dev --demo"
                    .into();
        }
    }
}

/// Runs until it is dropped. The caller then closes the `shop`.
pub(super) async fn run(
    context: &CliContext,
    data: &Path,
    is_new: bool,
    shop: &OnceLock<Shop>,
) -> Result<(), Failure> {
    let own_flag = ObjectName::new(Kind::Flag.as_str(), None, HEALTHY.flag);
    match context.get(&own_flag).await {
        Err(failure) if failure.exit() == Exit::NotFound => {
            let text = format!("the cluster in {} is not that of a demo", data.display());
            return Err(Failure::other(text).hint("Omit --demo, or use another --data directory."));
        }
        found => found?,
    };
    let connected = Shop::connect(&context.urls).await?;
    let shop = shop.get_or_init(|| connected);
    if is_new {
        plan_ahead(context).await?;
    }
    let screen = screen::demo(context, data, is_new).await?;
    context.terminal.line(screen)?;
    let acting = async {
        // The user may have changed anything by now, which must not end the cluster.
        if is_new && let Err(failure) = act(context).await {
            say(
                context,
                &format!("the demo's next change failed: {}", failure.text()),
            );
        }
    };
    tokio::join!(shop.serve(), acting, narrate(context));
    Ok(())
}

/// Leaves one change that waits for an approval, and two that wait for their times.
async fn plan_ahead(context: &CliContext) -> Result<(), Failure> {
    let in_days = |days: i32| {
        (Timestamp::now() + (24 * days).hours())
            .strftime("%FT%H:00:00Z")
            .to_string()
    };
    // Mistyped on purpose, for the live review to find: visitors have the attribute `country`.
    let clause = json!({"attribute": "contry", "op": "in", "values": ["US", "CA", "MX"]});
    let request = with_part(context, "payments.apple-pay", "/rules/1/when/0", clause).await?;
    let request = request.reason("sample: Apple Pay is now licensed in Mexico too");
    context.call(request.approval(Approval::Request)).await?;
    let weights = ["on", "off"].map(|variant| json!({"variant": variant, "weight": 50_000}));
    // Not the flag of the README's example, whose kill switch would suspend this schedule.
    let half = with_part(
        context,
        "checkout.express-lane",
        "/default",
        json!({"rollout": {"weights": weights}}),
    )
    .await?;
    let half = half.reason("sample: the express lane goes to half of the users");
    context.call(half.at(in_days(2).as_str())).await?;
    let end = ops::DisableFlag::new(ENVIRONMENT, "homepage.banner");
    let end = end.reason("sample: the sale ends");
    context.call(end.at(in_days(7).as_str())).await?;
    Ok(())
}

/// The write that replaces one part of a flag's policy.
async fn with_part(
    context: &CliContext,
    flag: &str,
    pointer: &str,
    part: Value,
) -> Result<ops::PostChanges, Failure> {
    let name = ObjectName::new(Kind::Policy.as_str(), Some(ENVIRONMENT), flag);
    let policy = context.get(&name).await?;
    let mut value = policy.value.clone();
    let missing = || Failure::other(format!("the sample policy of {flag} has no {pointer}"));
    *value.pointer_mut(pointer).ok_or_else(missing)? = part;
    Ok(ops::PostChanges::new(&json!([{
        "op": "put", "kind": "policy", "environment": ENVIRONMENT, "key": flag,
        "expected_version": policy.version, "value": value,
    }])))
}

async fn act(context: &CliContext) -> Result<(), Failure> {
    for (release, pause) in [HEALTHY, HARMFUL].into_iter().zip(PAUSES) {
        let ramp = json!({
            "steps": [10, 25, 50, 100], "every_seconds": 35, "variant": "on",
            "guards": [{"metric": release.metric}], "min_subjects": 50,
        });
        let start = ops::StartRollout::new(ENVIRONMENT, release.flag, &ramp);
        context.call(start.reason("sample rollout")).await?;
        sleep(pause).await;
    }
    let disable = ops::DisableFlag::new(ENVIRONMENT, KILLED);
    let disable = disable.reason("sample incident: the image servers are overloaded");
    let waiting = context.admin.clone().with_ack(Ack::Delivered);
    let written = waiting.call(disable).await?;
    let receipts = written.into_inner().delivery.map(|waited| waited.delivery);
    let counts = receipts.and_then(|all| all.acknowledged.zip(all.connected));
    let counts = counts.map(|(have, all)| format!(", and {have} of {all} clients have that"));
    say(
        context,
        &format!("{KILLED}: turned off{}", counts.unwrap_or_default()),
    );
    Ok(())
}

/// Prints the new events of rollouts.
async fn narrate(context: &CliContext) {
    let began_ms = Timestamp::now().as_millisecond().unsigned_abs();
    let mut told = BTreeMap::new();
    loop {
        sleep(Duration::from_secs(1)).await;
        // The console has the same events, also once the user has turned on authentication.
        let Ok(all) = context.list(Kind::Pending, None).await else {
            continue;
        };
        for object in &all.items {
            let change = PendingChange::deserialize(&object.value).ok();
            let Some(change) = change.filter(|change| change.rollout.is_some()) else {
                continue;
            };
            let known = told.insert(object.key.clone(), change.timeline.len());
            let events = change.timeline.iter().skip(known.unwrap_or(0));
            let flag = change.writes.first().map_or("", |write| &write.key);
            for event in events.filter(|one| one.at_ms >= began_ms && one.event != "scheduled") {
                let what = title::event(&change, &event.event);
                let text = format!("{flag}: {what}: {}", event.detail);
                say(context, text.trim_end_matches([':', ' ']));
            }
        }
    }
}

fn say(context: &CliContext, text: &str) {
    let time = Zoned::now().strftime("%H:%M:%S");
    context.terminal.note(format!("{time}  {}", shown(text)));
}
