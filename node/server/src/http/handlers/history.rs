//! The history of one object: its changes from the newest, and the object as of a version.
//!
//! What must hold: a change shows what it replaced where that is still kept, and never something
//! else; an object is said not to have existed at a version only when that is certain. What may
//! have been trimmed is `not-retained` and no guess.
//!
//! Left out: changes of all objects (`audit.rs`).

use std::io;

use pennon_client::api;
use pennon_editing::secrets::redact;
use pennon_evaluator::{Setting, Version};
use pennon_raft_store::changes::{Changes, Line, Spared};
use pennon_raft_store::command::{Change, ObjectId};
use pennon_raft_store::history::Extent;
use pennon_raft_store::machine::{MachineView, Object};
use serde_json::Value;

use super::objects::{as_of, requested, shown, time};
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug, named};
use crate::http::framework::read::{self, Consistency};

/// Bytes of values that a page shows before it ends.
const PAGE_BYTES_MAX: usize = 8 << 20;
/// Changes read at a time.
pub(super) const CHUNK: usize = 128;

/// The history of one object, from newest; `?at=V` reads it as of version V instead.
pub(crate) async fn of(call: Call) -> Result<Answer, Problem> {
    let object = requested(&call).await?;
    let (at, before, limit) = (call.version("at")?, call.version("before")?, call.limit()?);
    let read = read::global_at(&call, Consistency::Linearizable, at).await?;
    let core = call.core()?;
    let (view, decided) = (read.view, read.decided);
    if let Some(at) = at {
        let (of, then) = (object.clone(), view);
        let found = core.consult(move |changes| AsOf::find(changes, &then, &of, at));
        return found
            .await
            .map_err(|why| Problem::unread(&why))?
            .answer(&object, at)
            .map(|(version, shown)| Answer::json(decided, json::text(&shown)).etag(version))
            .map_err(|problem| problem.decided(decided));
    }
    // What is newer than the view is left to a later request.
    let below = before.min(upper(decided)).or(upper(decided));
    let (of, values) = (object.clone(), Values::of(&call));
    let page = core.consult(move |changes| page(changes, &of, below, limit, values));
    let mut body = page.await.map_err(|why| Problem::unread(&why))?;
    if body.items.is_empty() && before.is_none() && view.object(&object).is_none() {
        return Err(Problem::missing(&object).decided(decided));
    }
    body.version = decided.version;
    Ok(Answer::json(decided, json::text(&body)))
}

/// The changes of an object below a version. The caller sets the page's own version.
pub(super) fn page(
    changes: &Changes,
    object: &ObjectId,
    below: Option<Version>,
    limit: usize,
    mut values: Values,
) -> io::Result<api::HistoryPage> {
    let mut items: Vec<api::HistoryLine> = Vec::new();
    loop {
        let last = items.last().map(|item| item.version);
        let mut lines = changes
            .lines(Some(object), last.or(below), CHUNK.min(limit) + 1)?
            .into_iter()
            .peekable();
        let is_last_chunk = lines.len() <= CHUNK.min(limit);
        while let Some(one) = lines.next().filter(|_| is_last_chunk || lines.len() > 0) {
            if items.len() >= limit || values.is_page_full() {
                let next = items.last().map(|item| item.version.to_string());
                return Ok(build!(api::HistoryPage { items, next }));
            }
            let older = match lines.peek() {
                Some(older) => Some(older.clone()),
                None => changes.line_before(object, Some(one.change.version))?,
            };
            items.push(line(values.read(changes, one, older)?));
        }
        if is_last_chunk {
            let end = items.last().map(|item| item.version).or(below);
            let (trimmed, fingerprints) = trimmed(changes, object, end, values)?;
            return Ok(build!(api::HistoryPage {
                items,
                trimmed: Some(trimmed).filter(|lines| !lines.is_empty()),
                fingerprints: Some(fingerprints).filter(|all| !all.is_empty())
            }));
        }
    }
}

/// What stays of the trimmed changes below a version, newest first.
fn trimmed(
    changes: &Changes,
    object: &ObjectId,
    end: Option<Version>,
    mut values: Values,
) -> io::Result<(Vec<api::HistoryLine>, Vec<u32>)> {
    let Spared {
        lines: mut spared,
        fingerprints,
    } = changes.spared(object)?;
    let mut lines = Vec::new();
    while let Some(one) = spared.pop() {
        let older = spared.last().filter(|older| !older.is_large()).cloned();
        lines.push(line(values.read(changes, one, older)?));
        // No patch leads back to an older large value.
        values.omits_large = true;
    }
    lines.retain(|line| end.is_none_or(|end| line.version < end));
    Ok((lines, fingerprints))
}

/// Reads the values of one page, and bounds their size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Values {
    omits_large: bool,
    bytes: usize,
}

/// A change with its values as they are shown.
pub(super) struct Shown {
    pub(super) change: Change,
    pub(super) before: api::Replaced,
    pub(super) after: Option<Value>,
    pub(super) omitted: Option<bool>,
}

impl Values {
    pub(super) fn of(call: &Call) -> Self {
        Self {
            omits_large: call.param("values") == Some("small"),
            bytes: 0,
        }
    }

    pub(super) fn all() -> Self {
        Self {
            omits_large: false,
            bytes: 0,
        }
    }

    pub(super) fn is_page_full(&self) -> bool {
        self.bytes >= PAGE_BYTES_MAX
    }

    /// `older` is the line of the same object that is kept before this one.
    pub(super) fn read(
        &mut self,
        changes: &Changes,
        line: Line,
        older: Option<Line>,
    ) -> io::Result<Shown> {
        if self.omits_large && (line.is_large() || older.as_ref().is_some_and(Line::is_large)) {
            return Ok(Shown {
                before: before(&line.change, None),
                change: line.change,
                after: None,
                omitted: Some(true),
            });
        }
        let change = changes.resolve(line)?;
        let older = older.map(|older| changes.resolve(older)).transpose()?;
        self.bytes += older
            .iter()
            .chain([&change])
            .filter_map(|change| change.value.as_deref())
            .map(str::len)
            .sum::<usize>();
        let (mut before, mut after) = (before(&change, older.as_ref()), value(&change));
        if let api::Replaced::Value(before) = &mut before {
            redact(change.object.kind(), before);
        }
        if let Some(after) = &mut after {
            redact(change.object.kind(), after);
        }
        Ok(Shown {
            before,
            after,
            change,
            omitted: None,
        })
    }
}

/// The version after the newest that an answer may show.
pub(crate) fn upper(decided: Decided) -> Option<Version> {
    decided.version.checked_add(1)
}

fn line(
    Shown {
        change,
        before,
        after,
        omitted,
    }: Shown,
) -> api::HistoryLine {
    let op = match change.value {
        Some(_) => "put",
        None => "delete",
    };
    build!(api::HistoryLine {
        version: change.version,
        previous_version: change.previous,
        op: op.into(),
        origin: origin(&change),
        before,
        value: after,
        values_omitted: omitted
    })
}

/// When, who, why, and under which request id.
pub(crate) fn origin(change: &Change) -> api::Origin {
    let origin = &change.origin;
    build!(api::Origin {
        updated_at: time(change.time_ms),
        updated_by: origin.actor.to_string(),
        reason: origin.reason.as_deref().map(Into::into),
        approved_by: origin.approval.clone().map(|approval| approval.by),
        is_override: origin.approval.clone().map(|approval| approval.is_override),
        from_files: origin.from_files,
        directory: origin.directory.clone(),
        backup_version: origin.backup_version,
        agreed: origin.agreed.clone(),
        request_id: origin.request.as_ref().map(|id| id.key.to_string())
    })
}

/// What a change replaced.
pub(crate) fn before(change: &Change, older: Option<&Change>) -> api::Replaced {
    match (change.previous, older) {
        (None, _) => api::Replaced::Nothing,
        (Some(previous), Some(older)) if older.version == previous => {
            value(older).map_or(api::Replaced::Nothing, api::Replaced::Value)
        }
        _ => api::Replaced::NotRetained,
    }
}

/// What a change made; `null` when it deleted.
pub(crate) fn value(change: &Change) -> Option<Value> {
    let parsed = change.value.as_ref().map(|text| serde_json::from_str(text));
    // Every value was parsed before it was stored.
    parsed.and_then(Result::ok)
}

/// Whether no change of an object after `at` can have been trimmed; so had the object been there at
/// `at`, and gone since, a change would say so.
pub(super) fn is_whole(
    changes: &Changes,
    view: &MachineView,
    extent: &Extent,
    at: Version,
) -> io::Result<bool> {
    if changes
        .horizon()?
        .is_some_and(|horizon| horizon.version <= at)
    {
        return Ok(true);
    }
    let keep = view.retention();
    // Before the last change of what is kept, other figures held.
    let setting = ObjectId::setting(Setting::History.as_str());
    let changed = match view.object(&setting) {
        Some(found) => Some(found.version),
        None => changes.of(&setting, None, 1)?.pop().map(|c| c.version),
    };
    let untrimmed = changed.is_none() && extent.of_all < keep.total as u64;
    Ok(changed.is_none_or(|changed| at >= changed)
        && extent.of_object < keep.per_object as u64
        && (untrimmed || extent.oldest.is_some_and(|oldest| at.get() >= oldest)))
}

/// Where what is not kept can be found.
const ELSEWHERE: &str =
    "Use a backup from that time; the setting `history` (/v1/settings/history) controls retention";

/// What is known of an object at a version.
pub(super) enum AsOf {
    /// It was there.
    There(Version, api::Object),
    /// This change had deleted it.
    Deleted(Change),
    /// It was not there, and had not been.
    Never,
    /// The history does not go back that far; its oldest change of the object, if any is kept.
    NotRetained(Option<Version>),
}

impl AsOf {
    pub(super) fn find(
        changes: &Changes,
        view: &MachineView,
        object: &ObjectId,
        at: Version,
    ) -> io::Result<Self> {
        // An object loses its oldest changes first: the newest kept one is the newest there was.
        if let Some(change) = changes.as_of(object, at)? {
            return Ok(match as_of(&change) {
                Some(shown) => Self::There(change.version, shown),
                None => Self::Deleted(change),
            });
        }
        let now = view.object(object);
        if let Some(unchanged) = now.filter(|now| now.version <= at) {
            return Ok(Self::unchanged(object, unchanged));
        }
        let extent = changes.extent(object)?;
        let oldest = extent.oldest_of_object.and_then(Version::new);
        let created = match oldest.and_then(|oldest| oldest.checked_add(1)) {
            Some(above) => {
                let first = changes.of(object, Some(above), 1)?.pop();
                first.is_some_and(|first| first.previous.is_none())
            }
            None => now.is_none(),
        };
        Ok(match created && is_whole(changes, view, &extent, at)? {
            true => Self::Never,
            false => Self::NotRetained(oldest),
        })
    }

    fn unchanged(object: &ObjectId, now: &Object) -> Self {
        Self::There(now.version, shown(object.key(), now))
    }

    fn answer(self, object: &ObjectId, at: Version) -> Result<(Version, api::Object), Problem> {
        match self {
            Self::There(version, mut found) => {
                redact(object.kind(), &mut found.value);
                Ok((version, found))
            }
            absent => Err(absent.problem(object, at)),
        }
    }

    /// Why there is no value.
    pub(super) fn problem(self, object: &ObjectId, at: Version) -> Problem {
        let (slug, detail) = match &self {
            Self::Deleted(change) => (
                Slug::NotFound,
                format!(
                    "{object} did not exist at version {at}: {} deleted it at version {}",
                    change.origin.actor, change.version
                ),
            ),
            Self::There(..) | Self::Never => (
                Slug::NotFound,
                format!("{object} did not exist at version {at}"),
            ),
            Self::NotRetained(Some(oldest)) => (
                Slug::NotRetained,
                format!(
                    "{object} at version {at} is no longer retained: its history begins at version {oldest}. {ELSEWHERE}"
                ),
            ),
            Self::NotRetained(None) => (
                Slug::NotRetained,
                format!("{object} at version {at} is no longer retained. {ELSEWHERE}"),
            ),
        };
        let problem = Problem::new(slug, detail);
        let mut absent = build!(api::NotFoundProblem {
            at: Some(at),
            missing: Some(named(object))
        });
        if let Self::Deleted(change) = &self {
            absent.deleted_version = Some(change.version);
            absent.deleted_by = Some(change.origin.actor.to_string());
        }
        match self {
            Self::NotRetained(oldest_version) => problem.with(build!(api::NotRetainedProblem {
                at,
                object: named(object),
                oldest_version
            })),
            _ => problem.with(absent),
        }
    }
}
