//! Reads and writes the cluster's records of applied files.

use std::collections::BTreeMap;

use pennon_client::api::{Change, ops};
use pennon_editing::edits::files::{Applier, Records};
use pennon_editing::present::named;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::values::AppliedFile;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::files::{Exported, Files};
use crate::commands::change_sets::RecordChanges;
use crate::failure::Failure;
use crate::remote::connection::{CliContext, objects};
use crate::remote::documents::id_of;

/// The leader decides nothing else meanwhile, so a batch is small.
const BATCH_RECORDS: usize = 2_000;
const BATCH_BYTES: usize = 2 << 20;

pub(super) fn by_object(changes: Vec<Change>) -> Result<RecordChanges, Failure> {
    let mut all = RecordChanges::new();
    for change in changes {
        let object = AppliedFile::subject_or_self(&id_of(&change.object)?);
        all.entry(object).or_default().push(json!(change).into());
    }
    Ok(all)
}

fn parsed(value: &Value) -> Result<AppliedFile, Failure> {
    AppliedFile::deserialize(value)
        .map_err(|why| Failure::other(format!("the record of an applied file is invalid: {why}")))
}

/// The records under a name, or else all. `visit` returns whether to go on.
async fn each(
    context: &CliContext,
    name: Option<&str>,
    mut visit: impl FnMut(&str, ObjectId, AppliedFile) -> bool,
) -> Result<(), Failure> {
    let mut after = name.map(String::from);
    loop {
        let list = objects(Kind::AppliedFile, None).after(after.as_deref());
        let page = context.call(list).await?.into_inner();
        for one in page.items {
            let id = ObjectId::new(Kind::AppliedFile, None, &one.key).ok();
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
    context: &CliContext,
    cluster: &Cluster,
    files: &Files,
    name: &str,
) -> Result<BTreeMap<ObjectId, bool>, Failure> {
    let lacks_file = |object: &ObjectId| !files.objects.contains_key(object);
    let mut owned = BTreeMap::new();
    if cluster.objects.keys().any(lacks_file) {
        each(context, None, |directory, object, record| {
            let is_missing = cluster.objects.contains_key(&object) && lacks_file(&object);
            if is_missing && record.owns() && directory != AppliedFile::SHARED {
                *owned.entry(object).or_default() |=
                    directory == name || Some(directory) == files.exported.former_name.name();
            }
            true
        })
        .await?;
    }
    Ok(owned)
}

/// Whether a directory with this name was ever applied to the cluster.
pub(super) async fn has_any(context: &CliContext, name: &str) -> Result<bool, Failure> {
    let mut is_found = false;
    each(context, Some(name), |_, _, _| {
        is_found = true;
        false
    })
    .await?;
    Ok(is_found)
}

async fn find(
    context: &CliContext,
    name: &str,
    object: &ObjectId,
) -> Result<Option<AppliedFile>, Failure> {
    let found = context.find(&named(&AppliedFile::id(name, object))).await?;
    let record = found.map(|found| parsed(&found.value)).transpose()?;
    Ok(record.filter(|record| !record.is_placeholder))
}

/// What a directory, or else `apply`, said last about one object.
pub(super) async fn applier(
    context: &CliContext,
    cluster: &Cluster,
    exported: &Exported,
    object: &ObjectId,
    version: u64,
) -> Result<Applier, Failure> {
    let directory = exported.name.as_deref();
    let mut records = Records {
        directory,
        cluster: &cluster.id,
        object,
        version,
        own: find(context, directory.unwrap_or(AppliedFile::SHARED), object).await?,
        inherited: None,
        was: None,
    };
    if let (None, Some(former)) = (&records.own, exported.former_name.name()) {
        records.inherited = find(context, former, object).await?;
        records.was = records.inherited.is_some().then_some(former);
    }
    if directory.is_some() && records.own.is_none() && records.inherited.is_none() {
        records.inherited = find(context, AppliedFile::SHARED, object).await?;
    }
    Ok(records.applier(cluster.objects.get(object).map(|held| &*held.value)))
}

/// Writes the records of files that change no object.
pub(super) async fn seed(context: &CliContext, records: &RecordChanges) -> Result<(), Failure> {
    let mut rest = records.values().peekable();
    while rest.peek().is_some() {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(changes) =
            rest.next_if(|_| batch.len() < BATCH_RECORDS && bytes < BATCH_BYTES)
        {
            bytes += changes.iter().map(|change| change.len()).sum::<usize>();
            batch.extend(changes);
        }
        context.call(ops::PostChanges::new(&json!(batch))).await?;
    }
    Ok(())
}
