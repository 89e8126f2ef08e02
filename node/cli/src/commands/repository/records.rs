//! Reads and writes the cluster's records of applied files.

use std::collections::BTreeMap;

use pennon_client::api::{Change, ops};
use pennon_editing::compact::Compact;
use pennon_editing::edits::files::{Applier, Kept, Records};
use pennon_editing::present::named;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::level::APPLIED_FILES;
use pennon_raft_store::values::AppliedFile;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cluster::{Cluster, Held};
use super::files::Files;
use crate::commands::change_sets::RecordChanges;
use crate::failure::Failure;
use crate::remote::connection::{Asking, objects};
use crate::remote::documents::id_of;

/// The leader decides nothing else meanwhile, so a batch is small.
const BATCH_RECORDS: usize = 2_000;
const BATCH_BYTES: usize = 2 << 20;

pub(super) fn by_object(changes: Vec<Change>) -> Result<RecordChanges, Failure> {
    let mut all = RecordChanges::new();
    for change in changes {
        let object = AppliedFile::subject_or_self(&id_of(&change.object)?);
        all.entry(object).or_default().push(change);
    }
    Ok(all)
}

fn parsed(value: &Value) -> Result<AppliedFile, Failure> {
    AppliedFile::deserialize(value)
        .map_err(|why| Failure::other(format!("the record of an applied file is invalid: {why}")))
}

/// The records under a name, or else all. `visit` returns whether to go on.
async fn each(
    asking: &Asking,
    name: Option<&str>,
    mut visit: impl FnMut(&str, ObjectId, AppliedFile) -> bool,
) -> Result<(), Failure> {
    let mut after = name.map(String::from);
    loop {
        let list = objects(Kind::AppliedFile, None).after(after.as_deref());
        let page = asking.call(list).await?.into_inner();
        for one in page.items {
            let id = ObjectId::of_kind(Kind::AppliedFile, None, &one.key).ok();
            // A newer node may have files of other kinds.
            let Some((directory, object)) = id.as_ref().and_then(AppliedFile::subject) else {
                continue;
            };
            if name.is_some_and(|name| name != directory)
                || !visit(directory, object, parsed(&one.value)?)
            {
                return Ok(());
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// For each object that has no file and is owned by a directory: whether this one owns it.
pub(super) async fn owned_without_file(
    asking: &Asking,
    cluster: &Cluster,
    files: &Files,
    name: &str,
) -> Result<BTreeMap<ObjectId, bool>, Failure> {
    let lacks_file = |object: &ObjectId| !files.objects.contains_key(object);
    let mut owned = BTreeMap::new();
    if cluster.feature_level >= APPLIED_FILES && cluster.objects.keys().any(lacks_file) {
        each(asking, None, |directory, object, record| {
            let is_missing = cluster.objects.contains_key(&object) && lacks_file(&object);
            if is_missing && record.owns() && directory != AppliedFile::SHARED {
                *owned.entry(object).or_default() |= directory == name;
            }
            true
        })
        .await?;
    }
    Ok(owned)
}

/// Whether a directory with this name was ever applied to the cluster.
pub(super) async fn has_any(
    asking: &Asking,
    cluster: &Cluster,
    name: &str,
) -> Result<bool, Failure> {
    let mut is_found = false;
    if cluster.feature_level >= APPLIED_FILES {
        each(asking, Some(name), |_, _, _| {
            is_found = true;
            false
        })
        .await?;
    }
    Ok(is_found)
}

pub(super) async fn find(
    asking: &Asking,
    name: &str,
    object: &ObjectId,
) -> Result<Option<AppliedFile>, Failure> {
    let found = asking.find(&named(&AppliedFile::id(name, object))).await?;
    found.map(|found| parsed(&found.value)).transpose()
}

/// What a directory, or else `apply`, said last about one object.
pub(super) async fn applier(
    asking: &Asking,
    cluster: &Cluster,
    directory: Option<&str>,
    object: &ObjectId,
    version: u64,
) -> Result<Applier, Failure> {
    let mut records = Records {
        directory,
        cluster: &cluster.id,
        object,
        version,
        own: None,
        inherited: None,
    };
    if cluster.feature_level >= APPLIED_FILES {
        records.own = find(asking, directory.unwrap_or(AppliedFile::SHARED), object).await?;
        if directory.is_some() && records.own.is_none() {
            records.inherited = find(asking, AppliedFile::SHARED, object).await?;
        }
    }
    Ok(records.applier(cluster.objects.get(object).map(|held| &*held.value)))
}

/// Writes the records of files that change no object.
pub(super) async fn seed(asking: &Asking, records: &RecordChanges) -> Result<(), Failure> {
    let mut rest = records.values().peekable();
    while rest.peek().is_some() {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(changes) =
            rest.next_if(|_| batch.len() < BATCH_RECORDS && bytes < BATCH_BYTES)
        {
            bytes += json!(changes).to_string().len();
            batch.extend(changes);
        }
        asking.call(ops::PostChanges::new(&json!(batch))).await?;
    }
    Ok(())
}

/// The records of one run of `apply`. For `sync`, the node works them out.
pub(super) struct SharedRecords {
    cluster: String,
    stored: BTreeMap<ObjectId, AppliedFile>,
    files: BTreeMap<ObjectId, AppliedText>,
}

struct AppliedText {
    /// `None` if the file was removed.
    text: Option<Compact>,
    version: u64,
    held: Option<Held>,
}

impl SharedRecords {
    /// `None` below the feature level. Read after the objects, because a record without a value means their values.
    pub(super) async fn read(
        asking: &Asking,
        cluster: &Cluster,
        files: &Files,
    ) -> Result<Option<Self>, Failure> {
        if cluster.feature_level < APPLIED_FILES {
            return Ok(None);
        }
        let mut stored = BTreeMap::new();
        each(asking, Some(AppliedFile::SHARED), |_, object, record| {
            stored.insert(object, record).is_none()
        })
        .await?;
        // The export of another cluster does not continue the files that were exported from this one.
        if files
            .exported
            .cluster
            .as_ref()
            .is_some_and(|id| *id != cluster.id)
        {
            stored.retain(|_, record| record.cluster.as_ref() != Some(&cluster.id));
        }
        Ok(Some(Self {
            cluster: cluster.id.clone(),
            stored,
            files: BTreeMap::new(),
        }))
    }

    pub(super) fn has(&self, object: &ObjectId) -> bool {
        self.stored.contains_key(object)
    }

    pub(super) fn add(
        &mut self,
        object: &ObjectId,
        text: Option<Compact>,
        version: u64,
        held: Option<Held>,
    ) {
        self.files.insert(
            object.clone(),
            AppliedText {
                text,
                version,
                held,
            },
        );
    }

    fn records<'a>(&'a self, object: &'a ObjectId, file: &AppliedText) -> Records<'a> {
        Records {
            directory: None,
            cluster: &self.cluster,
            object,
            version: file.version,
            own: self.stored.get(object).cloned(),
            inherited: None,
        }
    }

    pub(super) fn applier(&self, object: &ObjectId) -> Applier {
        self.files
            .get(object)
            .map_or_else(Applier::default, |file| {
                self.records(object, file)
                    .applier(file.held.as_ref().map(|held| &*held.value))
            })
    }

    /// Leaves the edits that conflict out of a file's record.
    pub(super) fn keep(&mut self, object: &ObjectId, kept: &[Kept]) {
        if !kept.iter().any(|kept| kept.is_conflict) {
            return;
        }
        let applier = self.applier(object);
        let Some(mut file) = self.files.remove(object) else {
            return;
        };
        if let Some(applied) = file
            .text
            .and_then(|text| applier.applied(&text.value(), kept))
        {
            file.text = Some(applied.into());
            self.files.insert(object.clone(), file);
        }
    }

    /// `written` has the new values of the objects that the run writes.
    pub(super) fn changes(&self, written: &BTreeMap<&ObjectId, Option<&str>>) -> RecordChanges {
        let all = self.files.iter().filter_map(|(object, file)| {
            let written = written.get(object).copied();
            // The object of a removed file stays if another one needs it.
            if file.text.is_none() && written.is_none() {
                return None;
            }
            let current = file.held.as_ref().map(|held| (held.version, &*held.value));
            let changes =
                self.records(object, file)
                    .changes(file.text.as_deref(), current, written);
            (!changes.is_empty()).then(|| (object.clone(), changes))
        });
        all.collect()
    }
}
