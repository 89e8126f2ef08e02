//! Keeps a development node equal to a directory. It writes only what belongs to a file that was saved, so other
//! changes last, and it never writes to the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pennon_client::api::Change;
use pennon_editing::compact::Compact;
use pennon_editing::present::named;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::values::AppliedFile;
use serde_json::json;

use super::cluster::Cluster;
use super::files::{File, Files, Step, edit, exported_kinds};
use super::records;
use crate::commands::change_sets::{ChangeSets, Write};
use crate::commands::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::output::terminal::{SHOWN_MAX, some_of};
use crate::output::warnings::describe;
use crate::remote::connection::CliContext;

/// The directory's name in a development node. Its records tell an export that the node lacks the files' safeguards.
pub(super) const NAME: &str = "pennon.dev";
/// Symbolic links can form a cycle.
const DEPTH_MAX: usize = 8;

/// The settings of an environment that protect a shared cluster.
const SAFEGUARDS: [&str; 3] = ["protected", "require_approval", "require_approval_for"];

/// When each file was last saved, and its size. The paths are within the directory.
#[derive(Default, PartialEq)]
pub struct SaveTimes(BTreeMap<PathBuf, (SystemTime, u64)>);

/// A file's time and the checksum of its value. Copies and containers can keep a time while the content changes.
type Stamp = (Option<SystemTime>, u32);

pub struct Mirror {
    root: PathBuf,
    /// Keeps `loaded` between runs.
    record: PathBuf,
    loaded: BTreeMap<ObjectId, Stamp>,
}

impl Mirror {
    /// Reads or creates the record of what was loaded.
    pub fn open(root: &Path, record: PathBuf) -> Result<Self, Failure> {
        // Without a readable record, every file counts as saved.
        let stored = std::fs::read(&record).ok();
        let loaded: Vec<_> = stored
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        let mirror = Self {
            root: root.into(),
            record,
            loaded: loaded.into_iter().collect(),
        };
        mirror.save_record()?;
        Ok(mirror)
    }

    fn save_record(&self) -> Result<(), Failure> {
        let bytes =
            serde_json::to_vec(&Vec::from_iter(&self.loaded)).map_err(std::io::Error::other);
        let written = bytes.and_then(|bytes| std::fs::write(&self.record, bytes));
        written.map_err(|why| Failure::unwritable(&self.record, &why))
    }

    /// Leaves out what cannot be read, which [`Self::load`] reports.
    pub fn save_times(&self) -> SaveTimes {
        let mut times = SaveTimes::default();
        let mut folders =
            Vec::from_iter(exported_kinds(false).map(|spec| PathBuf::from(spec.plural)));
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(self.root.join(&folder))
                .into_iter()
                .flatten()
                .flatten()
            {
                let name = entry.file_name();
                match std::fs::metadata(entry.path()) {
                    // An editor keeps writing its hidden files.
                    _ if name.as_encoded_bytes().starts_with(b".") => {}
                    Ok(found) if found.is_dir() => {
                        folders
                            .extend((folder.iter().count() < DEPTH_MAX).then(|| folder.join(name)));
                    }
                    Ok(found) => times.0.extend(
                        found
                            .modified()
                            .map(|time| (folder.join(name), (time, found.len()))),
                    ),
                    Err(_) => {}
                }
            }
        }
        times
    }

    /// With a file for each environment that has only a folder.
    fn files(&self) -> Result<Files, Failure> {
        let mut files = Files::read_with(&self.root, true)?.non_empty(&self.root)?;
        for object in implied_environments(&files) {
            let file = File {
                path: PathBuf::new(),
                value: json!({}).into(),
                version: 0,
            };
            files.objects.insert(object, file);
        }
        Ok(files)
    }

    /// The objects in which the node differs from the files.
    pub async fn overrides(&self, context: &CliContext) -> Result<Vec<ObjectId>, Failure> {
        let files = self.files()?;
        let cluster = Cluster::read(context, &files).await?;
        Ok(overrides(&files, &cluster)
            .map(|write| write.object.clone())
            .collect())
    }

    /// Writes what was saved or removed since the last success, or else every difference. Returns the objects that changed.
    pub async fn load(
        &mut self,
        context: &CliContext,
        times: &SaveTimes,
        drops_overrides: bool,
    ) -> Result<Vec<ObjectId>, Failure> {
        let files = self.files()?;
        let stamps = BTreeMap::from_iter(files.objects.iter().map(|(object, file)| {
            let time = times.0.get(&file.path).map(|(time, _)| *time);
            (
                object.clone(),
                (time, crc32fast::hash(file.value.as_bytes())),
            )
        }));
        let is_saved = |object: &ObjectId| stamps.get(object) != self.loaded.get(object);
        let is_due = |object: &ObjectId| {
            drops_overrides
                || is_saved(object)
                || object.kind() == Kind::Policy && is_saved(&object.sibling(Kind::Flag))
        };
        let cluster = Cluster::read(context, &files).await?;
        let writes =
            Vec::from_iter(overrides(&files, &cluster).filter(|write| is_due(write.object)));
        let changed = Vec::from_iter(writes.iter().map(|write| write.object.clone()));
        if !changed.is_empty() {
            // Saving a file is the developer's word, also on a kill switch, a flag in use and stored data.
            let mut why = WriteArgs::default().or("loaded by pennon dev".into());
            why.remove_in_use = true;
            why.delete_data = true;
            let sets = ChangeSets::new(writes).based_on(Some(cluster.version));
            let posted = sets.post(context, &why, None).await;
            let posted = posted.map_err(|failure| {
                let path = |object| Some(self.root.join(&files.objects.get(object)?.path));
                let paths = Vec::from_iter(changed.iter().map(|object| (object, path(object))));
                super::plan::with_paths(failure, &paths)
            })?;
            for warning in posted.written.warnings {
                let warning = located(warning, &changed, &files);
                context
                    .terminal
                    .note(format!("warning: {}", describe(&warning)));
            }
        }
        let environments = files
            .objects
            .iter()
            .filter(|(object, _)| object.kind() == Kind::Environment);
        let records = environments.map(|(object, file)| {
            let record = json!({"value": file.value.value()});
            Change::new(named(&AppliedFile::id(NAME, object)), Some(record), None)
        });
        records::seed(context, &records::by_object(records.collect())?).await?;
        self.loaded = stamps;
        self.save_record()?;
        Ok(changed)
    }
}

/// Names the file in the place of the write's index.
fn located(mut warning: Warning, objects: &[ObjectId], files: &Files) -> Warning {
    let mut parts = warning.pointer.splitn(4, '/').skip(1);
    let object = parts
        .next()
        .and_then(|at| objects.get(at.parse::<usize>().ok()?));
    if let Some(file) = object.and_then(|object| files.objects.get(object)) {
        warning.pointer = format!(
            "{} /{}",
            file.path.display(),
            parts.nth(1).unwrap_or_default()
        );
    }
    warning
}

fn implied_environments(files: &Files) -> BTreeSet<ObjectId> {
    let keys = BTreeSet::from_iter(files.objects.keys().filter_map(ObjectId::environment));
    let objects = keys
        .into_iter()
        .map(|key| ObjectId::environment_object(key.shared()));
    objects
        .filter(|object| !files.objects.contains_key(object))
        .collect()
}

/// The writes that would make the node equal to the files.
fn overrides<'a>(files: &'a Files, cluster: &'a Cluster) -> impl Iterator<Item = Write<'a>> {
    let objects = BTreeSet::from_iter(files.objects.keys().chain(cluster.objects.keys()));
    objects
        .into_iter()
        .filter_map(|object| write(object, files, cluster))
}

/// Writes a development node's overrides into the files, as edits. Their versions and safeguards stay.
pub(super) fn export(
    root: &Path,
    files: &Files,
    cluster: &Cluster,
    force: bool,
) -> Result<BTreeMap<ObjectId, Step>, Failure> {
    let implied = implied_environments(files);
    let mut edits = BTreeMap::new();
    for Write { object, before, .. } in overrides(files, cluster) {
        let mut value = before.map(|value| value.value());
        if let (Kind::Environment, Some(value), Some(file)) =
            (object.kind(), &mut value, files.objects.get(object))
        {
            let file = file.value.value();
            for name in SAFEGUARDS.into_iter().filter(|name| !file[name].is_null()) {
                value[name] = file[name].clone();
            }
        }
        if !implied.contains(object) || value != Some(json!({})) {
            edits.insert(object, value.map(Compact::from));
        }
    }
    // A file that the node could not load differs too.
    if !force && !edits.is_empty() {
        let names = some_of(
            &Vec::from_iter(edits.keys().map(ToString::to_string)),
            SHOWN_MAX,
        );
        let text =
            format!("this node is run by pennon dev, and differs from the files in: {names}");
        return Err(Failure::new(Exit::Conflict, text)
            .hint("To write those differences into the files, use --force."));
    }
    edit(
        root,
        files,
        &edits
            .iter()
            .map(|(object, value)| (*object, value.as_ref()))
            .collect(),
    )?;
    let step = |value: Option<Compact>| value.map_or(Step::Remove, |value| Step::Save(value, 0));
    Ok(edits
        .into_iter()
        .map(|(object, value)| (object.clone(), step(value)))
        .collect())
}

/// `None` if the node has what the files say.
fn write<'a>(object: &'a ObjectId, files: &Files, cluster: &Cluster) -> Option<Write<'a>> {
    let held = cluster.objects.get(object);
    let before = held.map(|held| held.value.clone());
    let after = files.objects.get(object).map(|file| match object.kind() {
        Kind::Environment => without_safeguards(&file.value),
        kind @ (Kind::Flag | Kind::Retention) => {
            let mut value = file.value.value();
            let stored = before.as_ref().map(Compact::value).unwrap_or_default();
            pennon_editing::omitted::complete_file(kind, &mut value, &stored, file.version > 0);
            value.into()
        }
        _ => file.value.clone(),
    });
    (before != after).then(|| Write {
        object,
        version: held.map_or(0, |held| held.version),
        before,
        after,
    })
}

fn without_safeguards(environment: &Compact) -> Compact {
    let mut value = environment.value();
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, _| !SAFEGUARDS.contains(&name.as_str()));
    }
    value.into()
}
