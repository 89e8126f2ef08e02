//! The options for projects, owners and removal dates, and `pennon flag cleanup`.

use std::time::Duration;

use clap::Args;
use pennon_client::api::{FlagConfig, Object, ops};
use pennon_evaluator::document::Flag;

use super::objects::lists::{self, moment, print_rows};
use super::usage::StaleArgs;
use crate::cli::failure::Failure;
use crate::cli::output::terminal::{Cell, or_dash, shown};
use crate::cli::remote::connection::Asking;

#[derive(Args, Debug, Default)]
pub(crate) struct LabelArgs {
    /// Project whose editors may change the flag; '' for none
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// Person or team to ask about the flag; '' for none
    #[arg(long, value_name = "TEXT")]
    owner: Option<String>,
    /// Date after which the flag is overdue, such as 2027-03-31; '' for none
    #[arg(long, value_name = "DATE")]
    remove_by: Option<String>,
}

impl LabelArgs {
    pub(crate) fn apply(&self, flag: &mut Flag) {
        for (given, field) in [
            (&self.project, &mut flag.project),
            (&self.owner, &mut flag.owner),
            (&self.remove_by, &mut flag.remove_by),
        ] {
            if let Some(text) = given {
                *field = Some(text.clone()).filter(|text| !text.is_empty());
            }
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct FilterArgs {
    /// Only the flags of this project
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// Only the flags of this owner
    #[arg(long, value_name = "TEXT")]
    owner: Option<String>,
}

#[derive(Args, Debug)]
#[command(mut_group("StaleArgs", |stale| stale.conflicts_with_all(["project", "owner", "tag", "search", "state", "long"])))]
pub(crate) struct ListCommand {
    /// Also show each flag's state in this environment
    #[arg(short, long, env = "PENNON_ENV", value_name = "ENV")]
    env: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Only the flags with this tag; if repeated, with all of them
    #[arg(long)]
    tag: Vec<String>,
    /// Only the flags whose key or description contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only the flags in this state
    #[arg(long, requires = "env", value_parser = ["on", "off", "unconfigured", "archived"])]
    state: Option<String>,
    /// Show each flag's project, owner, creation and removal date
    #[arg(long, requires = "env")]
    long: bool,
    #[command(flatten)]
    stale: StaleArgs,
}

impl ListCommand {
    fn matches(&self, item: &Object) -> bool {
        let flag: FlagConfig = lists::value(item);
        let (tags, about) = (flag.tags.unwrap_or_default(), flag.description);
        let text = format!("{}\n{}", item.key, about.unwrap_or_default()).to_lowercase();
        let is_found = |wanted: &String| text.contains(&wanted.to_lowercase());
        self.tag.iter().all(|tag| tags.contains(tag)) && self.search.as_ref().is_none_or(is_found)
    }

    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        if self.stale.period().is_some() {
            return self.stale.run(asking, self.env).await;
        }
        let list = ops::ListFlags::new()
            .project(self.filter.project.as_deref())
            .owner(self.filter.owner.as_deref());
        let all = asking.admin.call_all(list).await?;
        let (body, mut items) = (all.json(), all.into_inner().items);
        items.retain(|item| self.matches(item));
        let Some(env) = &self.env else {
            return lists::flags(asking, body, &items, None);
        };
        let mut described = lists::describe(asking, env, &items).await?;
        if let Some(state) = &self.state {
            described.retain(|_, one| one.state == *state);
            items.retain(|item| described.contains_key(&item.key));
        }
        if !self.long {
            return lists::flags(asking, body, &items, Some(&described));
        }
        if !asking.terminal.is_table() {
            let items = Vec::from_iter(described.into_values());
            return asking.terminal.value(&serde_json::json!({"items": items}));
        }
        let rows = described.into_values().map(|one| {
            let unknown = |text: Option<String>| Cell::from(text.unwrap_or("unknown".into()));
            vec![
                one.key.as_str().into(),
                lists::state(&one),
                or_dash(one.project).into(),
                or_dash(one.owner).into(),
                or_dash(one.remove_by).into(),
                unknown(one.created_at.as_deref().map(moment)),
                unknown(one.created_by),
            ]
        });
        let header = [
            "FLAG",
            "STATE",
            "PROJECT",
            "OWNER",
            "REMOVE BY",
            "CREATED",
            "BY",
        ];
        print_rows(asking, &header, rows)
    }
}

#[derive(Args, Debug)]
pub(crate) struct CleanupCommand {
    #[command(flatten)]
    filter: FilterArgs,
    /// How long a flag must have been unused or fully rolled out
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse, default_value = "30d")]
    period: Duration,
}

impl CleanupCommand {
    pub(crate) async fn run(&self, asking: &Asking) -> Result<(), Failure> {
        let list = ops::ListCleanup::new()
            .period(self.period)
            .project(self.filter.project.as_deref())
            .owner(self.filter.owner.as_deref());
        let found = asking.call(list).await?;
        if !asking.terminal.is_table() {
            return asking.terminal.value(&found.json());
        }
        let found = found.into_inner();
        let rows = found.items.into_iter().map(|one| {
            let next = match (one.can_archive, one.usage.as_str(), one.variant) {
                (true, ..) => format!("pennon flag archive {}", one.key),
                (_, "unused", _) => {
                    "end the flags, experiments and pending changes that need it".into()
                }
                (_, _, Some(variant)) => format!("keep variant {variant} in the code"),
                _ => "ask its owner".into(),
            };
            vec![
                one.key.into(),
                or_dash(one.project).into(),
                or_dash(one.owner).into(),
                one.reasons.join(", ").replace('_', " ").into(),
                one.usage.into(),
                next.into(),
            ]
        });
        print_rows(
            asking,
            &["FLAG", "PROJECT", "OWNER", "WHY", "USAGE", "NEXT"],
            rows,
        )?;
        for why in found.unknown_because {
            asking
                .terminal
                .note(shown(&format!("usage is unknown: {why}")));
        }
        Ok(())
    }
}
