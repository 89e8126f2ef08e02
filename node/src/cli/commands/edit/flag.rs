//! The `pennon flag` commands that edit targeting.

use clap::{Args, Subcommand};
use pennon_raft_store::command::ObjectKind;
use serde_json::{Value, json};

use super::rule::{PolicyArgs, find, set_percentages};
use super::{Draft, ReviewArgs, print_diff};
use crate::cli::failure::Failure;
use crate::cli::remote::connection::Asking;
use crate::cli::remote::place::Place;
use crate::editing::{describe, list};

#[derive(Debug, Subcommand)]
pub(crate) enum EditVerb {
    /// Serve variants to percentages of subjects, moving as few as possible
    #[command(after_help = "Examples:
  pennon flag rollout new-search --env production on=10
  pennon flag rollout ranking --env production a=60 b=20 c=20

The off variant takes up the difference to 100%. A disabled flag stays disabled.")]
    Rollout {
        #[command(flatten)]
        policy: PolicyArgs,
        /// Percentages, with up to three decimals
        #[arg(required = true, value_name = "VARIANT=PERCENT")]
        shares: Vec<String>,
        /// Change this rule, by position or id, instead of the default
        #[arg(long)]
        rule: Option<String>,
        /// Attribute to hash instead of the subject key
        #[arg(long, value_name = "ATTRIBUTE")]
        bucket_by: Option<String>,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// Serve a variant to individual subjects
    Target {
        #[command(flatten)]
        policy: PolicyArgs,
        /// Subject keys
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Variant to serve
        #[arg(long, value_name = "VARIANT", required_unless_present = "remove")]
        serve: Option<String>,
        /// Stop targeting these subjects
        #[arg(long, conflicts_with = "serve")]
        remove: bool,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// Make another flag a prerequisite
    Require {
        #[command(flatten)]
        policy: PolicyArgs,
        /// Key of the other flag
        prerequisite: String,
        /// Variant that it must serve; may be repeated
        #[arg(long, default_value = "on")]
        variant: Vec<String>,
        /// Require that it is disabled or serves another variant
        #[arg(long)]
        negate: bool,
        /// Remove the prerequisite
        #[arg(long)]
        remove: bool,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// Compare a flag's policies in two environments
    Compare(Between),
    /// Copy a flag's policy and the segments that it needs to another environment
    Promote {
        #[command(flatten)]
        between: Between,
        /// Leave the flag on or off as it is in the target
        #[arg(long)]
        keep_state: bool,
        /// What to do with segments that differ; required if other flags in the target use them
        #[arg(long, value_parser = ["keep", "overwrite"])]
        segments: Option<String>,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// Archive a flag in all environments, so that callers get the default in their code
    Archive {
        /// Key of the flag
        flag: String,
        /// Restore an archived flag
        #[arg(long)]
        restore: bool,
        #[command(flatten)]
        review: ReviewArgs,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Between {
    /// Key of the flag
    flag: String,
    /// Source environment
    #[arg(long, value_name = "ENV")]
    from: String,
    /// Target environment
    #[arg(long, value_name = "ENV")]
    to: String,
}

impl EditVerb {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        match self {
            Self::Rollout {
                policy,
                shares,
                rule,
                bucket_by,
                review,
            } => {
                let mut draft = policy.draft(asking).await?;
                let serve = match rule
                    .map(|rule| find(list(&draft.value["rules"]), &rule))
                    .transpose()?
                {
                    Some(at) => &mut draft.value["rules"][at]["serve"],
                    None => &mut draft.value["default"],
                };
                set_percentages(serve, &shares, bucket_by)?;
                review.save_draft(asking, draft, "rollout").await
            }
            Self::Target {
                policy,
                ids,
                serve,
                review,
                ..
            } => {
                let mut draft = policy.draft(asking).await?;
                draft.value["targets"] = retarget(
                    list(&draft.value["targets"]).to_vec(),
                    &ids,
                    serve.as_deref(),
                );
                review
                    .save_draft(asking, draft, "change individual targets")
                    .await
            }
            Self::Require {
                policy,
                prerequisite,
                variant,
                negate,
                remove,
                review,
            } => {
                let (mut draft, mut new) = (
                    policy.draft(asking).await?,
                    json!({"flag": prerequisite, "variants": variant}),
                );
                if negate {
                    new["negate"] = true.into();
                }
                let others = list(&draft.value["prerequisites"])
                    .iter()
                    .filter(|one| one["flag"] != prerequisite);
                draft.value["prerequisites"] =
                    others.cloned().chain((!remove).then_some(new)).collect();
                review
                    .save_draft(asking, draft, "change prerequisites")
                    .await
            }
            Self::Compare(Between { flag, from, to }) => {
                let (source, target) = (
                    Draft::policy(asking, &from, &flag).await?.base,
                    Draft::policy(asking, &to, &flag).await?.base,
                );
                let lines = describe::diff(&target, &source);
                match asking.terminal.is_table() {
                    true => print_diff(
                        &asking.terminal,
                        &format!("{flag}: - only in {to}, + only in {from}"),
                        &lines,
                    ),
                    false => asking
                        .terminal
                        .value(&json!({"from": source, "to": target, "lines": lines})),
                }
            }
            Self::Promote {
                between: Between { flag, from, to },
                keep_state,
                segments,
                review,
            } => {
                let edit = json!({"flag": flag, "from": from, "to": to, "keep_state": keep_state, "segments": segments});
                let saved = review
                    .save(
                        asking,
                        json!({"promote": edit}),
                        &format!("promote from {from}"),
                    )
                    .await;
                saved.map_err(|failure| {
                    if failure.text().contains("keep or overwrite") {
                        failure.hint("Use --segments keep or --segments overwrite.")
                    } else {
                        failure
                    }
                })
            }
            Self::Archive {
                flag,
                restore,
                review,
            } => {
                let mut draft =
                    Draft::of(asking, Place::new(ObjectKind::Flag, None, &flag)).await?;
                draft.value["archived"] = (!restore).into();
                review
                    .save_draft(
                        asking,
                        draft,
                        if restore {
                            "restore from archive"
                        } else {
                            "archive"
                        },
                    )
                    .await
            }
        }
    }
}

fn retarget(mut targets: Vec<Value>, ids: &[String], variant: Option<&str>) -> Value {
    let given: std::collections::BTreeSet<_> = ids.iter().map(String::as_str).collect();
    let mut unplaced = given.clone();
    targets.push(json!({"variant": variant}));
    for target in &mut targets {
        let mut keys: Vec<_> = list(&target["subjects"])
            .iter()
            .filter_map(Value::as_str)
            .filter(|key| !given.contains(key))
            .collect();
        if variant.is_some_and(|variant| target["variant"] == variant) {
            keys.extend(std::mem::take(&mut unplaced));
        }
        target["subjects"] = json!(keys);
    }
    targets
        .into_iter()
        .filter(|target| !list(&target["subjects"]).is_empty())
        .collect()
}
