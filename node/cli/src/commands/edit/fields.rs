//! `pennon flag edit` and `env edit`, which change single fields and keep the others.

use clap::Args;
use pennon_client::api::{ObjectName, ReferenceInUseProblem};
use pennon_evaluator::document::Flag;
use pennon_raft_store::command::Kind;
use serde_json::json;

use super::{ReviewArgs, draft};
use crate::commands::projects::LabelArgs;
use crate::failure::{Exit, Failure};
use crate::input::values::set_given;
use crate::input::variants::{read_schema, read_variant};
use crate::output::terminal::json_name;
use crate::remote::connection::CliContext;

#[derive(Args, Debug)]
#[group(required = true, args = ["description", "add_tag", "remove_tag", "variant", "remove_variant", "off_variant", "schema", "project", "owner", "remove_by", "metadata"])]
pub struct FlagFields {
    /// New description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Add a tag; may be repeated
    #[arg(long, value_name = "TAG")]
    add_tag: Vec<String>,
    /// Remove a tag; may be repeated
    #[arg(long, value_name = "TAG")]
    remove_tag: Vec<String>,
    /// Add a variant, or change its value; NAME=@./FILE reads it from a file; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    variant: Vec<String>,
    /// Remove a variant that no policy uses; may be repeated
    #[arg(long, value_name = "NAME")]
    remove_variant: Vec<String>,
    /// Variant served while the flag is off
    #[arg(long, value_name = "NAME")]
    off_variant: Option<String>,
    /// JSON Schema that every value must satisfy; '' for none
    #[arg(long, value_name = "FILE")]
    schema: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
}

impl FlagFields {
    /// Says why a variant cannot be removed, without the node's JSON pointers.
    pub(super) fn explained(&self, failure: Failure) -> Failure {
        if self.remove_variant.is_empty() {
            return failure;
        }
        let problem = failure.problem();
        let why = if let Ok(ReferenceInUseProblem { users, .. }) =
            serde_json::from_value(problem.clone())
        {
            let mut names = Vec::from_iter(users.iter().filter_map(|user| user.split(": ").next()));
            names.dedup();
            format!(
                "it is still used by {}; change that targeting first",
                names.join(", ")
            )
        } else if problem["faults"][0]["pointer"] == "/off_variant" && self.off_variant.is_none() {
            "it is served while the flag is off; choose another with --off-variant".into()
        } else {
            return failure;
        };
        failure.reworded(format!(
            "--remove-variant {}: {why}",
            self.remove_variant.join(", ")
        ))
    }

    pub(super) fn apply(&self, flag: &mut Flag) -> Result<(), Failure> {
        let missing = |what: &str, name: &str| {
            Failure::new(
                Exit::NotFound,
                format!("--remove-{what}: the flag has no {what} {name:?}"),
            )
        };
        for tag in &self.remove_tag {
            let at = flag.tags.iter().position(|one| one == tag);
            flag.tags.remove(at.ok_or_else(|| missing("tag", tag))?);
        }
        for name in &self.remove_variant {
            let removed = flag.variants.shift_remove(name);
            removed.ok_or_else(|| missing("variant", name))?;
        }
        for tag in &self.add_tag {
            if !flag.tags.contains(tag) {
                flag.tags.push(tag.clone());
            }
        }
        for pair in &self.variant {
            let (name, value) = read_variant(pair, &json_name(&flag.value_type))?;
            flag.variants.insert(name, value);
        }
        if let Some(file) = &self.schema {
            flag.schema = read_schema(file)?;
        }
        self.labels.apply(flag);
        flag.description = self.description.clone().unwrap_or(flag.description.clone());
        flag.off_variant = self.off_variant.clone().unwrap_or(flag.off_variant.clone());
        Ok(())
    }
}

#[derive(Args, Debug)]
#[group(required = true)]
// The generated line would list the hidden options too.
#[command(override_usage = "pennon env edit <KEY> <OPTIONS>...")]
pub struct EnvironmentFields {
    /// Display name
    #[arg(long)]
    name: Option<String>,
    /// New description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// On a terminal, ask for confirmation and a reason before a write
    #[arg(long, value_name = "BOOL")]
    protected: Option<bool>,
    #[arg(long, value_name = "BOOL", hide = true)]
    always_confirm: Option<bool>,
    /// Require another person's approval for changes
    #[arg(long, value_name = "BOOL")]
    require_approval: Option<bool>,
    /// Require it only for the flags of these projects, and for what those use. Replaces the earlier setting
    #[arg(
        long,
        value_name = "PROJECT,…",
        value_delimiter = ',',
        conflicts_with = "require_approval"
    )]
    require_approval_for: Option<Vec<String>>,
    #[arg(long, value_name = "BOOL", hide = true)]
    hold_disables: Option<bool>,
    #[arg(long, value_name = "BOOL", hide = true)]
    protect_read_flags: Option<bool>,
    /// Let clients evaluate proposed changes for live reviews [default: true]
    #[arg(long, value_name = "BOOL")]
    live_review: Option<bool>,
    /// Maximum lag at which clients report FRESH, from 1s to 10m
    #[arg(long, value_name = "DURATION", value_parser = pennon_editing::duration::parse)]
    staleness_bound: Option<std::time::Duration>,
}

impl EnvironmentFields {
    pub(crate) async fn save(
        self,
        context: &CliContext,
        key: &str,
        review: &ReviewArgs,
    ) -> Result<(), Failure> {
        let object = ObjectName::new(Kind::Environment.as_str(), None, key);
        let base = context.get(&object).await?.value;
        let mut value = base.clone();
        let bound_ms = self
            .staleness_bound
            .map(|bound| u64::try_from(bound.as_millis()).unwrap_or(u64::MAX));
        let protected = self.protected.or(self.always_confirm.filter(|asks| *asks));
        let given = json!({
            "name": self.name, "description": self.description, "protected": protected,
            "require_approval": self.require_approval, "staleness_bound_ms": bound_ms,
            "live_review": self.live_review, "require_approval_for": self.require_approval_for,
        });
        // The two fields are one setting.
        if let Some(fields) = value.as_object_mut() {
            if self.require_approval.is_some() {
                fields.shift_remove("require_approval_for");
            }
            if self.require_approval_for.is_some() {
                fields.shift_remove("require_approval");
            }
        }
        set_given(&mut value, &given);
        review
            .save(context, draft(&object, base, value), "edit")
            .await
            .map_err(|failure| {
                match failure.problem()["faults"][0]["pointer"] == "/staleness_bound_ms" {
                    true => failure.reworded("--staleness-bound: must be from 1s to 10m".into()),
                    false => failure,
                }
            })
    }
}
