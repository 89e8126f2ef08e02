//! Has the node merge a directory with the cluster. It gets a hash of each file, and the values that it asks for.

use std::collections::BTreeSet;

use pennon_client::api::{SyncFile, SyncPlan, SyncRequest, ops};
use pennon_editing::edits::files::sync::hash;
use pennon_editing::present::named;
use pennon_evaluator::Code;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::plan::WRITES_MAX;
use pennon_raft_store::values::AppliedFile;

use super::ScopeArgs;
use super::files::{File, Files};
use super::plan::Plan;
use crate::commands::change_sets::SINGLE_BYTES_MAX;
use crate::failure::{Exit, Failure};
use crate::output::terminal::{SHOWN_MAX, shown, some_of};
use crate::remote::connection::CliContext;
use crate::remote::documents::id_of;

/// An object that is edited between two requests is wanted in the next.
const REQUESTS_MAX: usize = 5;

/// What the writes of a plan do to manual changes.
#[derive(Clone, Copy)]
pub(super) enum ManualChanges {
    Keep,
    Overwrite,
}

/// The plan of `apply` and `diff`.
pub(super) async fn under_shared_name(
    context: &CliContext,
    scope: &ScopeArgs,
    choice: ManualChanges,
) -> Result<Plan, Failure> {
    let root = &scope.directory.path;
    let files = Files::read(root)?.non_empty(root)?;
    if scope.prune {
        let cluster = context.admin.cluster().await?.cluster_id;
        let projects = &files.exported.projects;
        let is_covered = projects.is_empty()
            || scope
                .project
                .as_ref()
                .is_some_and(|name| projects.contains(name));
        if !is_covered {
            let text = format!(
                "{} has only the projects {}",
                root.display(),
                projects.join(", ")
            );
            return Err(Failure::usage(text)
                .hint("--prune would delete all others. Add --project, or use pennon sync."));
        }
        if files.exported.cluster != Some(cluster) || files.exported.is_unfinished {
            let root = root.display();
            let text = format!("{root} is not a complete export of this cluster");
            let hint = "--prune requires a complete export. Run pennon export first.";
            return Err(Failure::usage(text).hint(hint));
        }
    }
    let manual_changes = match choice {
        ManualChanges::Keep => "keep",
        ManualChanges::Overwrite => "overwrite",
    };
    let options = build!(SyncRequest {
        directory: AppliedFile::SHARED.into(),
        cluster: files.exported.cluster.clone(),
        prune: Some(scope.prune),
        project: scope.project.clone(),
        manual_changes: Some(manual_changes.into()),
        folders: Some(files.claimed_folders().into_iter().collect())
    });
    let mut plan = Plan::default();
    let mut unowned = Vec::new();
    let add_part = |mut planned: SyncPlan| {
        unowned.extend(planned.unowned.take().unwrap_or_default());
        plan.add(&files, planned)
    };
    Merge::new(context, &files, options).run(add_part).await?;
    if let Some(project) = &scope.project
        && plan.files.is_empty()
    {
        let text = format!("no flag or segment in the files or the cluster has project {project}");
        return Err(Failure::new(Exit::NotFound, text));
    }
    // The project's other objects may belong to another directory, and so may their pending changes.
    plan.files
        .retain(|object| files.objects.contains_key(object));
    plan.note_unowned(&unowned)?;
    plan.prunes = scope.prune;
    Ok(plan)
}

/// A range of keys. A flag and its policies have the same key, so they are always merged together.
#[derive(Clone, Copy, Default)]
struct Keys<'a> {
    from: Option<&'a str>,
    before: Option<&'a str>,
}

enum Merged<'a> {
    Planned(Box<SyncPlan>),
    /// The files are too many for one request.
    Split([Keys<'a>; 2]),
}

pub(super) struct Merge<'a> {
    context: &'a CliContext,
    files: &'a Files,
    /// The request without files and keys.
    options: SyncRequest,
    /// The files whose values the node has asked for.
    wanted: BTreeSet<ObjectId>,
}

impl<'a> Merge<'a> {
    pub(super) fn new(context: &'a CliContext, files: &'a Files, options: SyncRequest) -> Self {
        Self {
            context,
            files,
            options,
            wanted: BTreeSet::new(),
        }
    }

    /// Merges the files in as few parts as possible, and prints the notes.
    ///
    /// It hands over each part's plan at once, because the JSON trees of 100,000 flags take a gigabyte.
    pub(super) async fn run(
        mut self,
        mut add_part: impl FnMut(SyncPlan) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut notes = Vec::new();
        let mut parts = vec![Keys::default()];
        while let Some(keys) = parts.pop() {
            match self.part(keys).await? {
                Merged::Planned(mut planned) => {
                    notes.append(&mut planned.notes);
                    add_part(*planned)?;
                }
                Merged::Split([first, second]) => parts.extend([second, first]),
            }
        }
        let terminal = &self.context.terminal;
        if !self.files.ignored.is_empty() {
            let names = some_of(&self.files.ignored, SHOWN_MAX);
            terminal.note(shown(&format!("note: not read: {names}")));
        }
        for note in notes {
            terminal.note(shown(&format!("note: {note}")));
        }
        Ok(())
    }

    /// Merges the files in a range, unless they have to be split.
    async fn part(&mut self, keys: Keys<'a>) -> Result<Merged<'a>, Failure> {
        for _ in 0..REQUESTS_MAX {
            if self.exceeds_one_change_set(keys)
                && let Some(halves) = self.halves(keys)
            {
                return Ok(Merged::Split(halves));
            }
            let request = self.request(keys);
            match self.send(&request).await {
                Ok(Some(planned)) => return Ok(Merged::Planned(planned.into())),
                Ok(None) => {}
                Err(failure) if failure.is(Code::TooLarge) => {
                    return self.halves(keys).map(Merged::Split).ok_or(failure);
                }
                Err(failure) => return Err(failure),
            }
        }
        Err(kept_changing())
    }

    /// `None` if the node wants more values.
    async fn send(&mut self, request: &SyncRequest) -> Result<Option<SyncPlan>, Failure> {
        let response = self.context.question(ops::PlanSync::new(request)).await?;
        let planned = response.into_inner();
        if planned.wanted.is_empty() {
            return Ok(Some(planned));
        }
        for object in &planned.wanted {
            self.wanted.insert(id_of(object)?);
        }
        Ok(None)
    }

    fn files_in(&self, keys: Keys<'a>) -> impl Iterator<Item = (&'a ObjectId, &'a File)> {
        self.files.objects.iter().filter(move |(object, _)| {
            let key = object.key();
            keys.from.is_none_or(|from| key >= from)
                && keys.before.is_none_or(|before| key < before)
        })
    }

    /// A named directory stays whole as long as the node accepts it, because its files can depend on each other.
    fn exceeds_one_change_set(&self, keys: Keys<'a>) -> bool {
        if self.options.directory != AppliedFile::SHARED {
            return false;
        }
        let (mut count, mut bytes) = (0, 0);
        for (object, file) in self.files_in(keys) {
            if self.wanted.contains(object) {
                count += 1;
                bytes += file.value.len();
            }
        }
        count > WRITES_MAX || bytes > SINGLE_BYTES_MAX
    }

    /// `None` if all files in the range have one key.
    fn halves(&self, keys: Keys<'a>) -> Option<[Keys<'a>; 2]> {
        let all = BTreeSet::from_iter(self.files_in(keys).map(|(object, _)| object.key()));
        if all.len() < 2 {
            return None;
        }
        let middle = all.iter().nth(all.len() / 2).copied();
        let first = Keys {
            before: middle,
            ..keys
        };
        let second = Keys {
            from: middle,
            ..keys
        };
        Some([first, second])
    }

    fn request(&self, keys: Keys<'a>) -> SyncRequest {
        let mut request = self.options.clone();
        request.keys_from = keys.from.map(String::from);
        request.keys_before = keys.before.map(String::from);
        for (object, file) in self.files_in(keys) {
            let is_wanted = self.wanted.contains(object);
            request.files.push(build!(SyncFile {
                object: named(object),
                exported_version: Some(file.version).filter(|version| *version > 0),
                hash: (!is_wanted).then(|| hash(&file.value)),
                value: is_wanted.then(|| file.value.value())
            }));
        }
        request
    }
}

fn kept_changing() -> Failure {
    let text = "the cluster kept changing while it was compared; run the command again";
    Failure::new(Exit::Conflict, text)
}
