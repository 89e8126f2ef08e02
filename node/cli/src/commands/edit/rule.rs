//! `pennon rule`.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, Subcommand};
use pennon_client::api::{ObjectName, PreviewRequest, SegmentRuleEdit, TargetingEdit};
use pennon_editing::edits::values;
use pennon_editing::present::sentence;
use pennon_editing::present::words;
use pennon_evaluator::Op;
use pennon_evaluator::document::{Clause, Flag, Policy, Segment};
use pennon_raft_store::command::Kind;
use serde_json::{Value, json};

use super::{PolicyArgs, ReviewArgs, read_or_null};
use crate::failure::Failure;
use crate::input::values::{percent, split};
use crate::output::terminal::shown;
use crate::remote::connection::CliContext;
use crate::remote::describe;
use crate::remote::documents::document;

#[derive(Debug, Subcommand)]
pub enum RuleCommand {
    /// Add a targeting rule
    #[command(mut_arg("when", |arg| arg.required(true)), mut_arg("serve", |arg| arg.required_unless_present("segment")))]
    #[command(after_help = "Examples:
  pennon rule add new-search --env production --when 'email ends_with @example.com' --serve on
  pennon rule add new-search --env production --when 'country not in DE, AT' \\
      --when 'in_segment beta' --serve on=25
  pennon rule add --segment paying --env production --when 'plan in pro, team'

Values are separated by commas. Put one in double quotes to keep a comma or to match only text.")]
    Add {
        #[command(flatten)]
        owner: RulesOwner,
        #[command(flatten)]
        rule: RuleFields,
        /// Position, from 1 [default: first if it serves the off variant, and otherwise after the other rules with conditions]
        #[arg(long)]
        position: Option<usize>,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// Change the conditions, the result or the name of a rule
    #[command(group = ArgGroup::new("change").args(["when", "condition", "and", "serve", "id", "bucket_by"]).required(true).multiple(true))]
    #[command(after_help = "Examples:
  pennon rule edit new-search 1 --env production --and 'not in_segment banned'
  pennon rule edit new-search 1 --env production --condition 'country in DE, AT'
  pennon rule edit new-search 1 --env production --serve on=0

--when replaces all conditions of the rule. A rule at 0% serves the off variant, and keeps its --bucket-by.")]
    Edit {
        /// Add a condition, and keep all others; may be repeated
        #[arg(long, group = "conditions", value_name = "CONDITION")]
        and: Vec<String>,
        /// Replace the condition on this attribute, or add it, and keep the others; may be repeated
        #[arg(long, group = "conditions")]
        condition: Vec<String>,
        #[command(flatten)]
        fields: RuleFields,
        #[command(flatten)]
        target: RuleArgs,
    },
    /// Copy a rule from another environment. It replaces one with the same id or conditions, or is added
    #[command(
        after_help = "Example:\n  pennon rule copy new-search pilot --from staging --env production"
    )]
    Copy {
        #[command(flatten)]
        policy: PolicyArgs,
        /// Position or id of the rule in the source
        rule: String,
        /// Source environment
        #[arg(long, value_name = "ENV")]
        from: String,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// List the rules of a flag or a segment in evaluation order
    List(RulesOwner),
    /// Move a rule to another position
    Move {
        /// New position, from 1
        #[arg(long, value_name = "POSITION")]
        to: usize,
        #[command(flatten)]
        target: RuleArgs,
    },
    /// Remove a rule
    Remove(RuleArgs),
}

#[derive(Args, Debug)]
pub struct RuleArgs {
    #[command(flatten)]
    owner: RulesOwner,
    /// Position or id of the rule
    rule: String,
    #[command(flatten)]
    review: ReviewArgs,
}

#[derive(Args, Debug, Default)]
pub struct RuleFields {
    /// Condition, such as 'plan is pro' or 'country not in DE, AT'. If repeated, all must match
    #[arg(long, value_name = "CONDITION", group = "conditions")]
    when: Vec<String>,
    /// A variant, or percentages such as a=60,b=40
    #[arg(long, value_delimiter = ',', conflicts_with = "segment")]
    serve: Vec<String>,
    /// Name of the rule
    #[arg(long, conflicts_with = "segment")]
    id: Option<String>,
    /// Attribute to hash for percentages [default: the one that the flag splits by, or subject_key]
    #[arg(long, value_name = "ATTRIBUTE", conflicts_with = "segment")]
    bucket_by: Option<String>,
    /// Compare text without regard to case
    #[arg(long, requires = "conditions")]
    ignore_case: bool,
    /// Compare text exactly. Without either option, an edited condition stays as it was
    #[arg(long, requires = "conditions", conflicts_with = "ignore_case")]
    match_case: bool,
    /// Accept numbers as text, and more forms of times and versions, as new conditions do
    #[arg(long, requires = "conditions", conflicts_with = "strict")]
    lenient: bool,
    /// Accept only numbers, RFC 3339 times and semantic versions
    #[arg(long, requires = "conditions")]
    strict: bool,
}

#[derive(Args, Debug)]
pub struct RulesOwner {
    #[command(flatten)]
    policy: PolicyArgs,
    /// The key is that of a segment instead of a flag
    #[arg(long)]
    segment: bool,
}

impl RulesOwner {
    async fn edit(
        self,
        context: &CliContext,
        review: &ReviewArgs,
        edit: TargetingEdit,
        summary: &str,
    ) -> Result<(), Failure> {
        if !self.segment {
            return review.edit(context, &self.policy, edit, summary).await;
        }
        let segment_rule = Some(build!(SegmentRuleEdit {
            environment: self.policy.scope.env,
            segment: self.policy.flag,
            edit
        }));
        review
            .save(context, build!(PreviewRequest { segment_rule }), summary)
            .await
    }
}

impl RuleCommand {
    pub async fn run(self, context: &CliContext) -> Result<(), Failure> {
        let (target, edit, summary) = match self {
            Self::List(owner) if owner.segment => {
                return list_segment(context, &owner.policy).await;
            }
            Self::List(owner) => return list(context, &owner.policy).await,
            Self::Add {
                owner,
                rule,
                position,
                review,
            } => {
                let mut edit = rule.fill(TargetingEdit::add_rule([]))?;
                edit.position = position;
                return owner.edit(context, &review, edit, "add a rule").await;
            }
            Self::Copy {
                policy,
                rule,
                from,
                review,
            } => {
                let edit = TargetingEdit::copy_rule(&from, &rule);
                return review
                    .edit(context, &policy, edit, &format!("copy a rule from {from}"))
                    .await;
            }
            Self::Edit {
                and,
                condition,
                fields,
                target,
            } => {
                let mut edit = fields.fill(TargetingEdit::change_rule(&target.rule))?;
                for text in &condition {
                    edit.conditions
                        .get_or_insert_default()
                        .push(fields.condition("--condition", text)?);
                }
                for text in &and {
                    edit.and
                        .get_or_insert_default()
                        .push(fields.condition("--and", text)?);
                }
                (target, edit, "change a rule")
            }
            Self::Move { to, target } => {
                let edit = TargetingEdit::move_rule(&target.rule, to);
                (target, edit, "move a rule")
            }
            Self::Remove(target) => {
                let edit = TargetingEdit::remove_rule(&target.rule);
                (target, edit, "remove a rule")
            }
        };
        target
            .owner
            .edit(context, &target.review, edit, summary)
            .await
    }
}

async fn list_segment(context: &CliContext, args: &PolicyArgs) -> Result<(), Failure> {
    let terminal = &context.terminal;
    let name = ObjectName::new(Kind::Segment.as_str(), Some(&args.scope.env), &args.flag);
    let Segment { rules, .. } = document(&context.get(&name).await?.value)?;
    if !terminal.is_table() {
        return terminal.value(&json!({"items": rules}));
    }
    let rows = rules.iter().zip(1..).map(|(rule, n)| {
        let share = rule.rollout.as_ref().map_or("all".into(), words::share);
        [format!("{n}"), words::condition(&rule.when), share]
            .map(Into::into)
            .into()
    });
    terminal.line(terminal.table(&["#", "WHEN", "INCLUDES"], rows))
}

async fn list(context: &CliContext, args: &PolicyArgs) -> Result<(), Failure> {
    let terminal = &context.terminal;
    let flag = describe::rules(context, &args.scope.env, &args.flag).await?;
    let name = ObjectName::new(Kind::Flag.as_str(), None, &args.flag);
    let definition: Flag = document(&context.get(&name).await?.value)?;
    if !terminal.is_table() {
        let name = ObjectName::policy(&args.scope.env, &args.flag);
        let Policy { rules, default, .. } = match read_or_null(context, &name).await? {
            Value::Null => Policy::serving(definition.on_variant(), false),
            stored => document(&stored)?,
        };
        return terminal.value(&json!({"items": rules, "default": default, "description": flag}));
    }
    let rows = flag.rules.iter().zip(1..).map(|(rule, n)| {
        let rollout = rule.rollout.as_ref().map(|key| format!(" (rollout {key})"));
        let serves = rule.serves.clone() + &rollout.unwrap_or_default();
        [
            format!("{n}"),
            rule.id.clone(),
            rule.condition.clone(),
            serves,
        ]
    });
    let default = ["-", "default", "all others", &flag.default].map(String::from);
    let rows = rows.chain([default]).map(|row| row.map(Into::into).into());
    terminal.line(terminal.table(&["#", "RULE", "WHEN", "SERVES"], rows))?;
    match flag.state.as_str() {
        "on" => {}
        state if state == "unconfigured" || flag.placeholder_version.is_some() => {
            terminal.note(format!(
                "The flag has no targeting here. Enabling it now serves the default above; \
             adding a rule first makes {} the default.",
                shown(words::label(Some(&definition), &definition.off_variant))
            ))
        }
        state => terminal.note(format!(
            "The flag is {state}, so these rules do not apply now."
        )),
    }
    describe::note_partial_kill_switches(context, &args.scope.env, &flag);
    for activity in &flag.activity {
        let reason = activity
            .reason
            .as_ref()
            .map_or(String::new(), |why| format!(" ({why})"));
        terminal.note(shown(&format!("{}{reason}", activity.text)));
    }
    Ok(())
}

/// Reads `VARIANT=PERCENT` pairs.
pub(super) fn read_percentages(shares: &[String]) -> Result<BTreeMap<String, f64>, Failure> {
    let mut read = BTreeMap::new();
    for share in shares {
        let (variant, text) = split("the share", share)?;
        let percent = percent(text).map_err(|why| Failure::usage(format!("{share:?}: {why}")))?;
        if read.insert(variant.into(), percent).is_some() {
            return Err(Failure::usage(format!(
                "the variant {variant:?} is given twice"
            )));
        }
    }
    Ok(read)
}

/// Reads the `--when` options of another command, as clauses in JSON.
pub(crate) fn read_conditions(
    context: &CliContext,
    option: &str,
    texts: &[String],
) -> Result<Vec<serde_json::Value>, Failure> {
    let read = |text: &String| {
        let (mut clause, values) = RuleFields::default().clause(option, text)?;
        let note = values::fill(&mut clause, &values)
            .map_err(|why| Failure::usage(format!("{option} {text:?}: {why}")))?;
        if let Some(note) = note {
            context
                .terminal
                .note(crate::output::terminal::shown(&format!(
                    "note: {}",
                    note.message
                )));
        }
        Ok(serde_json::json!(clause))
    };
    texts.iter().map(read).collect()
}

impl RuleFields {
    /// Puts the given options into the edit of a rule.
    fn fill(&self, mut edit: TargetingEdit) -> Result<TargetingEdit, Failure> {
        for text in &self.when {
            edit.when
                .get_or_insert_default()
                .push(self.condition("--when", text)?);
        }
        edit.id.clone_from(&self.id);
        edit.bucket_by.clone_from(&self.bucket_by);
        Ok(match &self.serve[..] {
            [] => edit,
            [variant] if !variant.contains('=') => edit.with_variant(variant),
            shares => edit.with_percentages(read_percentages(shares)?),
        })
    }

    /// A clause with only the options that were given. The node chooses the others.
    fn condition(&self, option: &str, text: &str) -> Result<Value, Failure> {
        let (mut clause, values) = self.clause(option, text)?;
        let lenient = std::mem::take(&mut clause.lenient);
        let mut written = json!(clause);
        written["values"] = values.into();
        if self.ignore_case || self.match_case {
            written["ignore_case"] = clause.ignore_case.into();
        }
        if self.lenient || self.strict {
            written["lenient"] = lenient.into();
        }
        Ok(written)
    }

    /// Reads a condition with an operator, or else as a review words it, and returns the values as text.
    fn clause(&self, option: &str, text: &str) -> Result<(Clause, String), Failure> {
        let (mut clause, values) = Self::with_operator(option, text).or_else(|failure| {
            let read = sentence::read(text).ok_or(failure)?;
            read.map_err(|why| Failure::usage(format!("{option} {text:?}: {why}")))
        })?;
        clause.ignore_case = self.ignore_case && clause.op.is_textual();
        clause.lenient = !self.strict && (clause.op.is_temporal() || clause.op.is_semver());
        Ok((clause, values))
    }

    /// Reads `[not] [ATTRIBUTE] [not] OPERATOR VALUES`.
    fn with_operator(option: &str, text: &str) -> Result<(Clause, String), Failure> {
        let invalid = || {
            Failure::usage(format!(
                "{option} {text:?}: expected ATTRIBUTE [not] OPERATOR VALUES"
            ))
            .hint(format!("Operators: {}", Op::ALL.map(Op::as_str).join(", ")))
        };
        let mut rest = text;
        let mut attribute = None;
        let mut negate = false;
        let op = loop {
            let word;
            (word, rest) = rest
                .trim()
                .split_once(char::is_whitespace)
                .unwrap_or((rest.trim(), ""));
            negate ^= matches!(word, "not" | "!=" | "not_in");
            match word {
                "not" => {}
                "in_segment" => break Op::InSegment,
                "" => return Err(invalid()),
                _ if attribute.is_none() => attribute = Some(word),
                "=" | "==" | "!=" | "not_in" => break Op::In,
                "<" => break Op::Lt,
                "<=" => break Op::Lte,
                ">" => break Op::Gt,
                ">=" => break Op::Gte,
                _ => break Op::named(word).ok_or_else(invalid)?,
            }
        };
        let unquoted: Vec<_> = rest
            .split('"')
            .step_by(2)
            .flat_map(str::split_whitespace)
            .collect();
        if op != Op::Matches
            && unquoted.iter().any(|word| {
                ["and", "or", "&&", "||"].contains(&word.to_lowercase().as_str())
                    || word.starts_with('[')
            })
        {
            let message = format!(
                "{option} {text:?}: separate values with commas, and repeat {option} for several \
                 conditions"
            );
            let hint = "To match such text literally, put it in double quotes.";
            return Err(Failure::usage(message).hint(hint));
        }
        let mut clause = Clause::new(attribute, op, Vec::new());
        clause.negate = negate;
        Ok((clause, rest.into()))
    }
}
