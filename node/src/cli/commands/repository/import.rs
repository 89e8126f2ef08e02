//! `pennon import`: previews another vendor's flags, then writes them to the cluster or as files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use pennon_client::api::ChangesWritten;
use pennon_evaluator::EnvironmentKey;
use pennon_evaluator::document::{Document, Flag};
use pennon_raft_store::command::{ObjectId, ObjectKind};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::files::{self, Files};
use crate::cli::commands::change_sets::{ChangeSets, Write};
use crate::cli::commands::delivery;
use crate::cli::commands::write::ReasonArgs;
use crate::cli::failure::{Exit, Failure};
use crate::cli::input::document::read_file;
use crate::cli::input::values::EnvArgs;
use crate::cli::output::terminal::{Cell, Paint, Terminal, agree, counted, shown};
use crate::cli::output::warnings;
use crate::cli::remote::connection::{Asking, decode};
use crate::cli::remote::place::Place;
use crate::editing::EditError;
use crate::import::{Sdk, Translated, Translation, Vendor};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  pennon import --from launchdarkly -f latest-all.json --env production
  pennon import --from flagd --sdk flagd-v3,python -f flags.json --env production --out flags

Each flag is exact, approximated or refused. Refused flags are left out. Importing again updates
what the last import wrote, and deletes nothing. Any other existing object is a conflict (exit code 4).")]
pub(crate) struct ImportCommand {
    /// The vendor
    #[arg(long, value_enum, value_name = "VENDOR")]
    from: Vendor,
    /// The vendor's JSON or YAML file, or - for standard input
    #[arg(short, long)]
    file: PathBuf,
    #[command(flatten)]
    env: EnvArgs,
    /// The SDK that your applications use now, where a vendor's SDKs differ
    #[arg(long, value_enum, value_delimiter = ',')]
    sdk: Vec<Sdk>,
    /// Write files for pennon apply, without contacting a cluster
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Overwrite objects or files that were created or changed in another way
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    why: ReasonArgs,
}

type Objects = BTreeMap<ObjectId, Value>;

/// An object in the notation of its existing value, so that importing the same again changes nothing.
fn like(existing: &Objects, id: ObjectId, document: &impl Document) -> (ObjectId, Value) {
    let value = document.to_json_like(existing.get(&id).unwrap_or(&Value::Null));
    (id, value)
}

impl ImportCommand {
    pub(crate) async fn run(self, asking: &Asking) -> Result<(), Failure> {
        let environment: EnvironmentKey = self
            .env
            .env
            .parse()
            .map_err(|why| Failure::usage(format!("--env: {why}")))?;
        self.check_sdks()?;
        let translation = self.from.translate(&read_file(&self.file)?, &self.sdk);
        let mut translation = translation.map_err(|why| {
            Failure::usage(format!("cannot import {}: {why}", self.file.display()))
        })?;
        let stored: BTreeMap<ObjectId, (u64, Value)> = match &self.out {
            None => Cluster::read(asking)
                .await?
                .objects
                .into_iter()
                .map(|(id, held)| (id, (held.version, held.value)))
                .collect(),
            Some(root) if root.join("environments").exists() => Files::read(root)?
                .objects
                .into_iter()
                .map(|(id, file)| (id, (file.version, file.value)))
                .collect(),
            Some(_) => BTreeMap::new(),
        };
        let existing: Objects = stored
            .iter()
            .map(|(id, (_, value))| (id.clone(), value.clone()))
            .collect();
        let changes = self.changes(&mut translation, &environment, &existing);
        let mut report = preview(&asking.terminal, &translation, &changes, &existing)?;
        if !self.force {
            self.check_conflicts(
                asking,
                changes.keys().filter(|id| existing.contains_key(id)),
            )
            .await?;
        }
        let mut delivered = None;
        let done = match &self.out {
            _ if changes.is_empty() => "nothing to change".into(),
            Some(root) => save(root, &changes)?,
            None => {
                let writes = changes.iter().map(|(object, value)| Write {
                    object,
                    version: stored.get(object).map_or(0, |(version, _)| *version),
                    before: None,
                    after: Some(value),
                });
                let sets = ChangeSets::new(writes.collect());
                sets.announce(asking);
                if !self.yes {
                    agree("Import?", "nothing was changed; use --yes to import")?;
                }
                let answer = sets
                    .post(asking, &self.why.beginning(&self.reason()), false)
                    .await;
                let name = |pointer: &str| {
                    changes
                        .keys()
                        .nth(pointer.split('/').nth(1)?.parse().ok()?)
                        .map(ToString::to_string)
                };
                let mut written: ChangesWritten =
                    decode(&answer.map_err(|failure| failure.with_places(name))?)?;
                (report["version"], report["warnings"], delivered) = (
                    json!(written.version),
                    json!(written.warnings),
                    written.delivery,
                );
                written
                    .warnings
                    .iter_mut()
                    .for_each(|one| one.pointer = name(&one.pointer).unwrap_or_default());
                if asking.terminal.is_table() {
                    warnings::report(&asking.terminal, &written.warnings);
                }
                format!("imported as version {}", written.version)
            }
        };
        match asking.terminal.is_table() {
            true => asking.terminal.line(shown(&done))?,
            false => asking.terminal.value(&report)?,
        }
        delivery::report(asking, delivered)
    }

    fn reason(&self) -> String {
        format!("imported from {}", self.from.name())
    }

    fn check_sdks(&self) -> Result<(), Failure> {
        let generations: Vec<_> = self
            .sdk
            .iter()
            .filter(|sdk| !matches!(sdk, Sdk::Python | Sdk::Node))
            .collect();
        match (self.from, &generations[..]) {
            (_, [])
            | (Vendor::Unleash, [Sdk::UnleashLegacy])
            | (Vendor::Flagd, [Sdk::FlagdV1 | Sdk::FlagdV2 | Sdk::FlagdV3]) => Ok(()),
            _ => Err(Failure::usage(format!(
                "--sdk takes at most one generation, which must be one of {}",
                self.from.name()
            ))),
        }
    }

    /// The objects that are new or differ.
    fn changes(
        &self,
        translation: &mut Translation,
        environment: &EnvironmentKey,
        existing: &Objects,
    ) -> Objects {
        let others: Vec<EnvironmentKey> = existing
            .keys()
            .filter(|id| id.kind() == ObjectKind::Environment && id.key() != environment.as_str())
            .filter_map(|id| id.key().parse().ok())
            .collect();
        for (key, flag) in &mut translation.flags {
            let shared_with = others.iter().find(|other| {
                existing.contains_key(&ObjectId::policy((*other).clone(), key.as_str()))
            });
            if let Ok(Translated {
                flag: Some(config), ..
            }) = flag
                && let Err(why) = self.merge(
                    config,
                    existing.get(&ObjectId::flag(key.as_str())),
                    shared_with,
                )
            {
                *flag = Err(why);
            }
        }
        translation.validate();
        let (mut changes, id) = (
            Objects::new(),
            ObjectId::environment_object(environment.shared()),
        );
        // As a file, an empty environment would reset the settings of an existing one.
        if self.out.is_none() && !existing.contains_key(&id) {
            changes.insert(id, json!({}));
        }
        for (key, one) in translation
            .flags
            .iter()
            .chain(&translation.segments)
            .filter_map(|(key, one)| Some((key.as_str(), one.as_ref().ok()?)))
        {
            let environment = environment.clone();
            match &one.flag {
                None => changes.extend([like(
                    existing,
                    ObjectId::segment(environment, key),
                    &one.segment,
                )]),
                Some(flag) => changes.extend([
                    like(existing, ObjectId::flag(key), flag),
                    like(existing, ObjectId::policy(environment, key), &one.policy),
                ]),
            }
        }
        changes.retain(|id, value| existing.get(id) != Some(value));
        changes
    }

    /// Keeps what an existing definition has in addition. All environments share it, so theirs must not change.
    fn merge(
        &self,
        config: &mut Flag,
        existing: Option<&Value>,
        shared_with: Option<&EnvironmentKey>,
    ) -> Result<(), String> {
        let old = existing.map(Flag::from_json).transpose();
        let old = old.map_err(|faults| {
            format!(
                "its existing definition is invalid: {}",
                EditError::from(faults)
            )
        })?;
        let old = old.unwrap_or_default();
        let tag = format!("from-{}", self.from.name());
        if let Some(other) = shared_with {
            let mut differs = (old.off_variant != config.off_variant).then_some("off_variant");
            if old.value_type == config.value_type {
                for (name, value) in &old.variants {
                    if config.variants.entry(name).or_insert(value.clone()) != value {
                        differs = Some("variants");
                    }
                }
            } else {
                differs = Some("type");
            }
            if let Some(field) = differs.filter(|_| old.tags.contains(&tag) && !self.force) {
                return Err(format!(
                    "it would change the flag's {field} in {other} too; --force allows that"
                ));
            }
        }
        let new = std::mem::replace(config, old);
        config.value_type = new.value_type;
        config.variants = new.variants;
        config.off_variant = new.off_variant;
        config.track |= new.track;
        if config.description.is_empty() {
            config.description = new.description;
        }
        if !config.tags.contains(&tag) {
            config.tags.push(tag);
        }
        Ok(())
    }

    /// An import may replace only what an import wrote last. In particular, it must not undo a kill switch.
    async fn check_conflicts(
        &self,
        asking: &Asking,
        replaced: impl Iterator<Item = &ObjectId>,
    ) -> Result<(), Failure> {
        let mut conflicts = Vec::new();
        for id in replaced {
            let history = match self.out {
                None => {
                    asking
                        .read(&format!("{}/history?limit=1", Place::of(id).path))
                        .await?
                }
                Some(_) => Value::Null,
            };
            if !history["items"][0]["reason"]
                .as_str()
                .is_some_and(|reason| reason.starts_with(&self.reason()))
            {
                conflicts.push(id.to_string());
            }
        }
        if conflicts.is_empty() {
            return Ok(());
        }
        let failure = Failure::new(
            Exit::Conflict,
            format!(
                "the import would overwrite {}; nothing was changed",
                counted(conflicts.len(), "existing object")
            ),
        );
        Err(conflicts
            .into_iter()
            .take(super::SHOWN_MAX)
            .fold(failure, Failure::hint)
            .hint("Rename or remove them, or use --force."))
    }
}

fn save(root: &Path, changes: &Objects) -> Result<String, Failure> {
    files::write_new(root, changes)?;
    Ok(format!(
        "wrote {}; apply them to the existing environment with: pennon apply -f {}",
        counted(changes.len(), "file"),
        root.display()
    ))
}

fn status(object: &Result<Translated, String>) -> (&'static str, Paint, Vec<&str>) {
    let Ok(one) = object else {
        return (
            "refused",
            Paint::Bad,
            object
                .as_ref()
                .err()
                .map(String::as_str)
                .into_iter()
                .collect(),
        );
    };
    let details = one
        .approximations
        .iter()
        .chain(&one.notes)
        .map(String::as_str)
        .collect();
    match one.approximations.is_empty() {
        true => ("exact", Paint::Good, details),
        false => ("approximated", Paint::Warn, details),
    }
}

/// Prints the table, and returns the same as JSON.
fn preview(
    terminal: &Terminal,
    translation: &Translation,
    changes: &Objects,
    existing: &Objects,
) -> Result<Value, Failure> {
    let (updated, created): (Vec<_>, Vec<_>) =
        changes.keys().partition(|id| existing.contains_key(id));
    if terminal.is_table() {
        let segments = translation
            .segments
            .iter()
            .filter(|(_, one)| one.is_err())
            .map(|(key, one)| (format!("segment {key}"), one));
        let rows = translation
            .flags
            .iter()
            .map(|(key, one)| (key.clone(), one))
            .chain(segments)
            .map(|(key, one)| {
                let (word, paint, details) = status(one);
                vec![
                    key.into(),
                    Cell::painted(word, paint),
                    details.join("; ").into(),
                ]
            });
        terminal.line(terminal.table(&["FLAG", "RESULT", "DETAILS"], rows))?;
        let counts = ["exact", "approximated", "refused"].map(|word| {
            format!(
                "{} {word}",
                translation
                    .flags
                    .values()
                    .filter(|one| status(one).0 == word)
                    .count()
            )
        });
        terminal.line(format!("\n{}", counts.join(", ")))?;
        let named = updated.iter().map(|id| ("update", id)).chain(
            created
                .iter()
                .filter(|id| id.kind() == ObjectKind::Environment)
                .map(|id| ("create", id)),
        );
        named
            .take(super::SHOWN_MAX)
            .try_for_each(|(verb, id)| terminal.line(format!("{verb} {id}")))?;
        terminal.line(format!(
            "{} to create, {} to update",
            counted(created.len(), "object"),
            updated.len()
        ))?;
    }
    let item = |(key, one)| json!({"key": key, "status": status(one).0, "details": status(one).2});
    let [flags, segments] = [&translation.flags, &translation.segments]
        .map(|objects| objects.iter().map(item).collect::<Value>());
    Ok(
        json!({"flags": flags, "segments": segments, "created": created.len(), "updated": updated.len()}),
    )
}
