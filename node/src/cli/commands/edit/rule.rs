//! `pennon rule`.

use clap::{Args, Subcommand};
use pennon_evaluator::Op;
use serde_json::{Value, json};

use super::{Draft, ReviewArgs};
use crate::cli::failure::Exit;
use crate::cli::failure::Failure;
use crate::cli::input::values::{EnvArgs, split};
use crate::cli::remote::connection::Asking;
use crate::editing::{describe, is_catch_all, list};

#[derive(Args, Debug)]
pub(crate) struct PolicyArgs {
    /// Key of the flag
    flag: String,
    #[command(flatten)]
    scope: EnvArgs,
}

impl PolicyArgs {
    pub(super) async fn draft(&self, asking: &Asking) -> Result<Draft, Failure> {
        Draft::policy(asking, &self.scope.env, &self.flag).await
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum RuleCommand {
    /// Add a targeting rule
    #[command(after_help = "Examples:
  pennon rule add new-search --env production --when 'email ends_with @example.com' --serve on
  pennon rule add new-search --env production --when 'country not in DE, AT' \\
      --when 'in_segment beta' --serve on=25

Values are separated by commas. Put one in double quotes to keep a comma or to match only text.")]
    Add {
        #[command(flatten)]
        policy: PolicyArgs,
        #[command(flatten)]
        rule: NewRule,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// List the rules of a flag in evaluation order
    List(PolicyArgs),
    /// Move a rule to another position
    Move {
        #[command(flatten)]
        policy: PolicyArgs,
        /// Position or id of the rule
        rule: String,
        /// New position, from 1
        #[arg(long, value_name = "POSITION")]
        to: usize,
        #[command(flatten)]
        review: ReviewArgs,
    },
    /// Remove a rule
    Remove {
        #[command(flatten)]
        policy: PolicyArgs,
        /// Position or id of the rule
        rule: String,
        #[command(flatten)]
        review: ReviewArgs,
    },
}

#[derive(Args, Debug)]
pub(crate) struct NewRule {
    /// Condition: attribute, optional "not", operator, values. If repeated, all must match
    #[arg(long, required = true, value_name = "CONDITION")]
    when: Vec<String>,
    /// A variant, or percentages such as a=60,b=40
    #[arg(long, required = true, value_delimiter = ',')]
    serve: Vec<String>,
    /// Name of the rule
    #[arg(long)]
    id: Option<String>,
    /// Position, from 1 [default: last, but before a rule for all subjects]
    #[arg(long)]
    position: Option<usize>,
    /// Attribute to hash for percentages, instead of the subject key
    #[arg(long, value_name = "ATTRIBUTE")]
    bucket_by: Option<String>,
    /// Compare text without regard to case
    #[arg(long)]
    ignore_case: bool,
    /// Accept only RFC 3339 times and semantic versions, as clients of state format 1 do
    #[arg(long)]
    strict: bool,
}

impl RuleCommand {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let (Self::Add { policy, .. }
        | Self::List(policy)
        | Self::Move { policy, .. }
        | Self::Remove { policy, .. }) = &self;
        let mut draft = policy.draft(asking).await?;
        let mut rules = list(&draft.value["rules"]).to_vec();
        let (review, summary, inserted) = match &self {
            Self::List(_) => return print(asking, &draft.value),
            Self::Add { rule, review, .. } => (
                review,
                "add a rule",
                Some((
                    rule.value()?,
                    rule.position
                        .unwrap_or(1 + rules.iter().position(is_catch_all).unwrap_or(rules.len())),
                )),
            ),
            Self::Move {
                rule, to, review, ..
            } => (
                review,
                "move a rule",
                Some((rules.remove(find(&rules, rule)?), *to)),
            ),
            Self::Remove { rule, review, .. } => {
                rules.remove(find(&rules, rule)?);
                (review, "remove a rule", None)
            }
        };
        if let Some((rule, position)) = inserted {
            if !(1..=rules.len() + 1).contains(&position) {
                return Err(Failure::usage(format!(
                    "the position must be from 1 to {}",
                    rules.len() + 1
                )));
            }
            rules.insert(position - 1, rule);
        }
        draft.value["rules"] = rules.into();
        review.save_draft(asking, draft, summary).await
    }
}

fn id(rule: &Value, position: usize) -> String {
    rule["id"]
        .as_str()
        .map_or_else(|| format!("rule-{position}"), Into::into)
}

/// The index of the rule with an id, or else at a position.
pub(super) fn find(rules: &[Value], wanted: &str) -> Result<usize, Failure> {
    let by_id = (0..rules.len()).find(|at| id(&rules[*at], at + 1) == wanted);
    by_id
        .or((0..rules.len()).find(|at| wanted.parse() == Ok(at + 1)))
        .ok_or_else(|| {
            Failure::new(
                Exit::NotFound,
                format!("there is no rule {wanted:?}; see pennon rule list"),
            )
        })
}

fn print(asking: &Asking, policy: &Value) -> Result<(), Failure> {
    let rules = list(&policy["rules"]);
    if !asking.terminal.is_table() {
        return asking
            .terminal
            .value(&json!({"items": rules, "default": policy["default"]}));
    }
    let rows = rules.iter().zip(1..).map(|(rule, n)| {
        [
            format!("{n}"),
            id(rule, n),
            describe::condition(&rule["when"]),
            describe::serve(&rule["serve"]),
        ]
    });
    let rows = rows.chain([[
        "-".into(),
        "default".into(),
        "all others".into(),
        describe::serve(&policy["default"]),
    ]]);
    asking.terminal.line(asking.terminal.table(
        &["#", "RULE", "WHEN", "SERVES"],
        rows.map(|row| row.map(Into::into).into()),
    ))
}

pub(super) fn set_percentages(
    serve: &mut Value,
    shares: &[String],
    bucket_by: Option<String>,
) -> Result<(), Failure> {
    for share in shares {
        let (variant, text) = split("the share", share)?;
        let percent: f64 = text.trim().trim_end_matches('%').parse().map_err(|_| {
            Failure::usage(format!(
                "{share:?}: expected a percentage such as 10 or 0.5"
            ))
        })?;
        if serve["percentages"].get(variant).is_some() {
            return Err(Failure::usage(format!(
                "the variant {variant:?} is given twice"
            )));
        }
        serve["percentages"][variant] = percent.into();
    }
    if let Some(attribute) = bucket_by {
        serve["rollout"]["bucket_by"] = attribute.into();
    }
    Ok(())
}

impl NewRule {
    fn value(&self) -> Result<Value, Failure> {
        let when: Result<Value, _> = self.when.iter().map(|text| self.clause(text)).collect();
        let mut rule = json!({"when": when?});
        match &self.serve[..] {
            [variant] if !variant.contains('=') => rule["serve"] = json!({"variant": variant}),
            shares => set_percentages(&mut rule["serve"], shares, self.bucket_by.clone())?,
        }
        if let Some(id) = &self.id {
            rule["id"] = json!(id);
        }
        Ok(rule)
    }

    /// Reads `[not] [ATTRIBUTE] [not] OPERATOR VALUES`. The node reads the values.
    fn clause(&self, text: &str) -> Result<Value, Failure> {
        let known = Op::ALL.map(Op::as_str);
        let invalid = || {
            Failure::usage(format!(
                "--when {text:?}: expected ATTRIBUTE [not] OPERATOR VALUES"
            ))
            .hint(format!("Operators: {}", known.join(", ")))
        };
        let (mut rest, mut clause, mut negate) = (text, json!({}), false);
        let op = loop {
            let word;
            (word, rest) = rest
                .trim()
                .split_once(char::is_whitespace)
                .unwrap_or((rest.trim(), ""));
            negate ^= matches!(word, "not" | "!=" | "not_in");
            match word {
                "not" => {}
                "in_segment" => break word,
                "" => return Err(invalid()),
                _ if clause.get("attribute").is_none() => clause["attribute"] = word.into(),
                "=" | "==" | "!=" | "not_in" => break "in",
                "<" => break "lt",
                "<=" => break "lte",
                ">" => break "gt",
                ">=" => break "gte",
                _ => {
                    break known
                        .into_iter()
                        .find(|op| *op == word)
                        .ok_or_else(invalid)?;
                }
            }
        };
        let unquoted: Vec<_> = rest
            .split('"')
            .step_by(2)
            .flat_map(str::split_whitespace)
            .collect();
        if op != "matches"
            && unquoted.iter().any(|word| {
                ["and", "or", "&&", "||"].contains(&word.to_lowercase().as_str())
                    || word.starts_with('[')
            })
        {
            return Err(Failure::usage(format!("--when {text:?}: separate values with commas, and repeat --when for several conditions")).hint("To match such text literally, put it in double quotes."));
        }
        (clause["op"], clause["values"]) = (op.into(), rest.into());
        let is_text = matches!(
            op,
            "in" | "contains" | "starts_with" | "ends_with" | "matches"
        );
        let is_parsed = matches!(op, "before" | "after") || op.starts_with("semver_");
        for (option, is_set) in [
            ("negate", negate),
            ("ignore_case", self.ignore_case && is_text),
            ("lenient", !self.strict && is_parsed),
        ] {
            if is_set {
                clause[option] = true.into();
            }
        }
        Ok(clause)
    }
}
