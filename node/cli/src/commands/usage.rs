//! Stale flags and connected clients.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use pennon_client::api::{ClientList, ClientStatus, FlagUsage, ops};
use pennon_raft_store::command::Kind;
use serde_json::json;

use super::objects::lists::{moment, print_rows};
use crate::failure::Failure;
use crate::input::values::EnvArgs;
use crate::output::terminal::{Cell, Paint, or_dash, shown};
use crate::remote::connection::Asking;

#[derive(Args, Debug)]
#[group(multiple = false)]
pub(crate) struct StaleArgs {
    /// Only flags without a reported evaluation in this period, such as 30d; in any environment, unless --env is given
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse)]
    unused: Option<Duration>,
    /// Only flags that have served one variant to everyone for this period
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse)]
    single_variant: Option<Duration>,
}

impl StaleArgs {
    pub(crate) fn period(&self) -> Option<Duration> {
        self.unused.or(self.single_variant)
    }

    pub(crate) async fn run(
        &self,
        asking: &Asking,
        environment: Option<String>,
    ) -> Result<(), Failure> {
        let environments = match environment {
            Some(key) => vec![key],
            None => {
                let all = asking.list(Kind::Environment, None).await?;
                all.items.iter().map(|one| one.key.clone()).collect()
            }
        };
        let (mut flags, mut unknown_because) = (BTreeMap::<_, FlagUsage>::new(), Vec::new());
        for key in environments {
            let list = ops::ListUsage::new(&key).period(self.period());
            let found = asking.call(list).await?.into_inner();
            unknown_because.extend(
                found
                    .unknown_because
                    .iter()
                    .map(|why| format!("{key}: {why}")),
            );
            for one in found.items {
                let all = flags.entry(one.key.clone()).or_insert_with(|| one.clone());
                if all.status != "used" && matches!(one.status.as_str(), "used" | "unknown") {
                    all.status = one.status;
                }
                all.last_used_at = all.last_used_at.take().max(one.last_used_at);
                if all.single_variant != one.single_variant {
                    all.single_variant = None;
                }
            }
        }
        let items: Vec<_> = flags
            .into_values()
            .filter(|one| match self.unused {
                Some(_) => matches!(one.status.as_str(), "unused" | "unknown"),
                None => one.single_variant.is_some(),
            })
            .collect();
        if !asking.terminal.is_table() {
            let rest = json!({"unknown_because": unknown_because});
            return asking.terminal.list("items", &items, &rest);
        }
        let rows = items.into_iter().map(|one| {
            vec![
                one.key.into(),
                one.status.into(),
                or_dash(one.last_used_at.as_deref().map(moment)).into(),
                or_dash(one.single_variant).into(),
            ]
        });
        print_rows(
            asking,
            &["FLAG", "USAGE", "LAST USED", "SINGLE VARIANT"],
            rows,
        )?;
        for why in unknown_because {
            asking.terminal.note(shown(&format!("unknown in {why}")));
        }
        Ok(())
    }
}

#[derive(Args, Debug)]
pub struct ClientsCommand {
    #[command(flatten)]
    scope: EnvArgs,
    /// Keep running, and print the list again whenever a lag or a connection changes
    #[arg(long)]
    watch: bool,
}

impl ClientsCommand {
    pub async fn run(&self, asking: &Asking) -> Result<(), Failure> {
        let mut last = None;
        loop {
            let list = ops::ListClients::new(&self.scope.env);
            let found = asking.call(list).await?.into_inner();
            let mut compared = found.clone();
            for client in compared.items.iter_mut().chain(&mut compared.others) {
                client.last_seen_at = None;
            }
            if last.replace(compared) != last {
                print_clients(asking, &found)?;
            }
            if !self.watch {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

fn print_clients(asking: &Asking, list: &ClientList) -> Result<(), Failure> {
    if !asking.terminal.is_table() {
        return asking.terminal.value(list);
    }
    let behind = list.items.iter().filter(|one| one.lag > 0).count();
    asking.terminal.line(format!(
        "{} of {} clients have version {}",
        list.total.saturating_sub(behind),
        list.total,
        list.changed_at
    ))?;
    let is_rejected = |id: &str| {
        list.others
            .iter()
            .any(|one| one.id == id && one.state == "rejected")
    };
    let present = list
        .items
        .iter()
        .filter(|one| one.state == "connected" || !is_rejected(&one.id));
    let (exited, others): (Vec<_>, Vec<_>) = list
        .others
        .iter()
        .partition(|one| one.state == "probably-exited");
    let header = [
        "CLIENT", "NODE", "STATE", "VERSION", "LAG", "SERVICE", "LIBRARY", "TOKEN",
    ];
    print_rows(asking, &header, present.chain(others).map(client_row))?;
    if !exited.is_empty() {
        let line = format!("{} probably exited in the last 10 minutes", exited.len());
        asking.terminal.line(line)?;
    }
    if let more @ 1.. = list.others_total.saturating_sub(list.others.len()) {
        asking.terminal.line(format!("{more} more are gone"))?;
    }
    if list.others_incomplete == Some(true) {
        asking.terminal.line(super::delivery::INCOMPLETE)?;
    }
    Ok(())
}

fn client_row(client: &ClientStatus) -> Vec<Cell> {
    let state = match (client.state.as_str(), &client.last_seen_at) {
        ("out-of-contact" | "rejected", Some(time)) => Cell::painted(
            format!("{} since {}", client.state, moment(time)),
            Paint::Warn,
        ),
        (state, _) => state.into(),
    };
    // A remote caller has no snapshot.
    let number = |number: u64| or_dash((client.state != "remote").then_some(number));
    let library = match (
        client.reports_counts,
        &client.language,
        &client.library_version,
    ) {
        (Some(false), ..) => "does not report counts".into(),
        (_, Some(language), Some(version)) => format!("{language} {version}"),
        _ => "-".to_owned(),
    };
    let paint = if client.lag == 0 {
        Paint::Good
    } else {
        Paint::Warn
    };
    vec![
        client.id.as_str().into(),
        client.node.as_str().into(),
        state,
        number(client.version).into(),
        Cell::painted(number(client.lag), paint),
        or_dash(client.service.as_ref()).into(),
        library.into(),
        or_dash(client.token_name.as_ref().or(client.token.as_ref())).into(),
    ]
}

/// Whether the list may lack clients that are gone, because a node's list was late or the response was truncated.
pub(super) fn may_omit_absent(list: &ClientList) -> bool {
    list.others_incomplete == Some(true) || list.others.len() < list.others_total
}

/// `ID (SERVICE)`.
pub(super) fn client_name(client: &ClientStatus) -> String {
    match client
        .service
        .as_ref()
        .filter(|service| **service != client.id)
    {
        Some(service) => format!("{} ({service})", client.id),
        None => client.id.clone(),
    }
}
