//! Keeps a development node equal to a directory. It writes only what belongs to a file that was saved, so other
//! changes last, and it never writes to the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pennon_client::api::ops;
use pennon_editing::compact::Compact;
use pennon_evaluator::Code;
use pennon_raft_store::command::{Kind, ObjectId};

use super::cluster::Cluster;
use super::files::{Files, exported_kinds};
use crate::commands::change_sets::{ChangeSets, Write};
use crate::commands::write::WriteArgs;
use crate::failure::Failure;
use crate::remote::connection::Asking;

/// The settings of an environment that protect a shared cluster.
const SAFEGUARDS: [&str; 4] = [
    "protected",
    "require_approval",
    "hold_disables",
    "protect_read_flags",
];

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
                match entry.metadata() {
                    // An editor keeps writing its hidden files.
                    _ if name.as_encoded_bytes().starts_with(b".") => {}
                    Ok(found) if found.is_dir() => folders.push(folder.join(name)),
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

    /// Writes what was saved or removed since the last success, and returns the objects that changed.
    pub async fn load(
        &mut self,
        asking: &Asking,
        times: &SaveTimes,
    ) -> Result<Vec<ObjectId>, Failure> {
        let files = Files::read(&self.root)?.non_empty(&self.root)?;
        let stamps = BTreeMap::from_iter(files.objects.iter().map(|(object, file)| {
            let time = times.0.get(&file.path).map(|(time, _)| *time);
            (
                object.clone(),
                (time, crc32fast::hash(file.value.as_bytes())),
            )
        }));
        let is_saved = |object: &ObjectId| stamps.get(object) != self.loaded.get(object);
        let is_due = |object: &&ObjectId| {
            is_saved(object)
                || object.stored_kind() == Kind::Policy && is_saved(&object.sibling(Kind::Flag))
        };
        let mut written = BTreeSet::new();
        loop {
            let cluster = Cluster::read(asking, &files).await?;
            let due = BTreeSet::from_iter(
                files
                    .objects
                    .keys()
                    .chain(cluster.objects.keys())
                    .filter(is_due),
            );
            let writes = Vec::from_iter(
                due.into_iter()
                    .filter_map(|object| write(object, &files, &cluster)),
            );
            let changed = Vec::from_iter(writes.iter().map(|write| write.object.clone()));
            written.extend(changed.iter().cloned());
            if changed.is_empty() {
                break;
            }
            let why = WriteArgs::default().or("loaded by pennon dev".into());
            let Err(failure) = ChangeSets::new(writes).post(asking, &why, false).await else {
                break;
            };
            let held = changed.iter().find(|object| {
                cluster
                    .kill_switches
                    .get(*object)
                    .is_some_and(|record| record.hold)
            });
            match held.and_then(|policy| Some((policy.environment()?, policy.key()))) {
                // Only an explicit enable lifts a hold.
                Some((environment, flag)) if failure.is(Code::KillSwitch) => {
                    asking
                        .call(ops::EnableFlag::new(environment.as_str(), flag))
                        .await?;
                }
                _ => {
                    let path = |object| Some(self.root.join(&files.objects.get(object)?.path));
                    return Err(super::plan::with_paths(
                        failure,
                        &Vec::from_iter(changed.iter().map(|object| (object, path(object)))),
                    ));
                }
            }
        }
        self.loaded = stamps;
        self.save_record()?;
        Ok(Vec::from_iter(written))
    }
}

/// `None` if the node has what the files say.
fn write<'a>(object: &'a ObjectId, files: &Files, cluster: &Cluster) -> Option<Write<'a>> {
    let held = cluster.objects.get(object);
    let before = held.map(|held| held.value.clone());
    let after = files
        .objects
        .get(object)
        .map(|file| match object.stored_kind() {
            Kind::Environment => without_safeguards(&file.value),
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
