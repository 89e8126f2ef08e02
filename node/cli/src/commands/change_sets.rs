//! Writes that may not fit into one change set, for `apply`, `import` and `restore`.
//!
//! What fits is sent as one change set. Anything larger is ordered so that each change set finds what it refers to.

use std::collections::BTreeMap;

use pennon_client::api::{
    Change, ChangesWritten, DryRun, LiveReview, PendingWritten, Preview, WriteOperation, ops,
};
use pennon_editing::present::named;
use pennon_editing::stored::segments_named;
use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, DEPTH_MAX, LimitedRole, Version};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::plan::WRITES_MAX;
use serde_json::{Value, json};

use super::write::WriteArgs;
use super::write::single::count_reads;
use crate::failure::{Exit, Failure};
use crate::remote::connection::CliContext;
use pennon_editing::compact::Compact;

/// The most JSON bytes that are sent as the only change set.
pub(crate) const SINGLE_BYTES_MAX: usize = 15 << 20;
/// The size of one of several change sets. The leader decides nothing else meanwhile, so they are small.
const PART_WRITES: usize = 2_000;
const PART_BYTES: usize = 2 << 20;

/// The JSON values and names that a node reads in one review, with its default limits.
const REVIEW_VALUES_MAX: usize = 2_400_000;

/// By object, the writes of the records of its file. Each is a [`Change`], kept as text because a plan has them for
/// every file.
pub(crate) type RecordChanges = BTreeMap<ObjectId, Vec<Compact>>;

/// One conditional write.
pub struct Write<'a> {
    pub object: &'a ObjectId,
    /// The current version, or 0.
    pub version: u64,
    pub before: Option<Compact>,
    /// `None` deletes.
    pub after: Option<Compact>,
}

impl Write<'_> {
    /// About the bytes that it has in a request.
    fn size(&self) -> usize {
        self.after.as_deref().map_or(0, str::len) + self.object.key().len() + 100
    }

    /// At least the number of values and names that it has in a request.
    fn values(&self) -> usize {
        const OWN_FIELDS: usize = 14;
        let text = self.after.as_deref().unwrap_or_default();
        OWN_FIELDS + text.matches([',', ':', '[', '{']).count()
    }
}

/// The response to the last change set, with the results and warnings of all.
pub struct Posted {
    pub written: ChangesWritten,
    pub(crate) pending: Option<PendingWritten>,
    /// For `-o json`. Of several change sets, it has only the last one's `results`.
    pub(crate) json: Value,
}

pub struct ChangeSets<'a> {
    writes: Vec<Write<'a>>,
    /// Indexes into `writes`.
    sets: Vec<Vec<usize>>,
    /// Each is posted with the write of its object.
    records: Option<&'a RecordChanges>,
    backup_version: Option<Version>,
    /// The version up to which the writes may lift kill switches.
    base: Option<Version>,
    applies_files: bool,
    is_restore: bool,
}

impl<'a> ChangeSets<'a> {
    pub fn new(writes: Vec<Write<'a>>) -> Self {
        let sizes = Vec::from_iter(writes.iter().map(Write::size));
        if writes.len() <= WRITES_MAX && sizes.iter().sum::<usize>() <= SINGLE_BYTES_MAX {
            let sets = vec![(0..writes.len()).collect()];
            return Self::of(writes, sets);
        }
        let depths = [depths(&writes, false), depths(&writes, true)];
        let leaders = leaders(&writes, &depths[0]);
        let place = |at: &usize| {
            let (node, deletes) = (node(writes[*at].object), writes[*at].after.is_none());
            let node = leaders
                .get(&node)
                .filter(|_| !deletes)
                .copied()
                .unwrap_or(node);
            let depth = depths[usize::from(deletes)].get(&node).copied();
            let sign = if deletes { -1 } else { 1 };
            let order = [node.0, depth.unwrap_or(0)].map(|rank| sign * i16::from(rank));
            (deletes, order, node)
        };
        let mut order = Vec::from_iter(0..writes.len());
        order.sort_by_cached_key(place);
        let (mut sets, mut bytes) = (Vec::<Vec<usize>>::new(), 0);
        for group in order.chunk_by(|a, b| place(a) == place(b)) {
            let size: usize = group.iter().map(|at| sizes[*at]).sum();
            bytes += size;
            match sets
                .last_mut()
                .filter(|set| set.len() + group.len() <= PART_WRITES && bytes <= PART_BYTES)
            {
                Some(set) => set.extend(group),
                None => {
                    sets.push(group.to_vec());
                    bytes = size;
                }
            }
        }
        Self::of(writes, sets)
    }

    fn of(writes: Vec<Write<'a>>, sets: Vec<Vec<usize>>) -> Self {
        Self {
            writes,
            sets,
            records: None,
            backup_version: None,
            base: None,
            applies_files: false,
            is_restore: false,
        }
    }

    /// For the files of a directory, with their records.
    pub(crate) fn of_files(self, records: &'a RecordChanges) -> Self {
        Self {
            records: Some(records),
            applies_files: true,
            ..self
        }
    }

    pub(crate) fn based_on(self, base: Option<Version>) -> Self {
        Self { base, ..self }
    }

    /// For a restore. The version is that of a backup of the same cluster.
    pub fn of_backup(self, backup_version: Option<Version>) -> Self {
        Self {
            backup_version,
            is_restore: true,
            ..self
        }
    }

    pub fn count(&self) -> usize {
        self.sets.len()
    }

    pub fn is_atomic(&self) -> bool {
        self.sets.len() == 1
    }

    /// Why they do not fit into one change set, with the numbers.
    pub(crate) fn excess(&self) -> String {
        let bytes: usize = self.writes.iter().map(Write::size).sum();
        format!(
            "this has {} writes and {} MiB, but a change set holds at most {WRITES_MAX} and {} MiB",
            self.writes.len(),
            bytes.div_ceil(1 << 20),
            SINGLE_BYTES_MAX >> 20
        )
    }

    /// Says so if there are several. Call it before asking for confirmation.
    pub fn announce(&self, context: &CliContext) {
        if !self.is_atomic() {
            context.terminal.note(format!(
                "{} writes need {} change sets. Each is atomic, but clients see the states in \
                 between.",
                self.writes.len(),
                self.sets.len()
            ));
        }
    }

    /// Sends the change sets in order. Pointers in the result, and in a failure, start with an index into the writes.
    ///
    /// Only a single change set is bound to the `fingerprint` of its review. Several have their own preconditions.
    pub async fn post(
        &self,
        context: &CliContext,
        why: &WriteArgs,
        fingerprint: Option<&str>,
    ) -> Result<Posted, Failure> {
        self.check_deferrable(why)?;
        let mut all = ChangesWritten::default();
        let mut json = Value::Null;
        for (done, set) in self.sets.iter().enumerate() {
            let relocated = |pointer: &str| relocated(set, pointer);
            let is_last = done + 1 == self.sets.len();
            let why = if is_last {
                why.clone()
            } else {
                why.committed()
            };
            let post = self
                .request(&self.recorded_body(set))
                .restore(self.is_restore.then_some(true))
                .backup_version(self.backup_version)
                .reviewed(fingerprint.filter(|_| self.is_atomic()));
            let sent = why.call(context, post).await;
            let response = match sent.map_err(|failure| failure.with_places(relocated)) {
                Ok(response) => response,
                Err(failure) if done == 0 => return Err(failure),
                Err(failure) => {
                    let rest = match failure.exit() {
                        Exit::Failure => {
                            "Correct the error, then run the command again for the rest."
                        }
                        _ => "Run the command again for the rest.",
                    };
                    return Err(failure.for_good().hint(format!(
                        "{done} of {} change sets were written before this one. {rest}",
                        self.sets.len()
                    )));
                }
            };
            if is_last {
                json = response.json();
            }
            let pending = response.pending()?;
            let written = response.into_inner();
            if self.is_atomic() {
                return Ok(Posted {
                    written,
                    pending,
                    json,
                });
            }
            all.results.extend(written.results);
            for mut warning in written.warnings {
                warning.pointer = relocated(&warning.pointer).unwrap_or_default();
                all.warnings.push(warning);
            }
            all.version = written.version;
            all.delivery = written.delivery;
            context.terminal.note(format!(
                "change set {} of {}: version {}",
                done + 1,
                self.sets.len(),
                all.version
            ));
        }
        json["warnings"] = json!(all.warnings);
        json["change_sets"] = self.sets.len().into();
        Ok(Posted {
            written: all,
            pending: None,
            json,
        })
    }

    fn request(&self, body: &Value) -> ops::PostChanges {
        let post = ops::PostChanges::new(body).base(self.base);
        post.applies_files(self.applies_files)
    }

    /// Starts or continues the live review.
    pub(crate) async fn count_reads(
        &self,
        context: &CliContext,
        why: &WriteArgs,
        preview: &Preview,
    ) -> Result<LiveReview, Failure> {
        let [set] = &self.sets[..] else {
            let text = "no live review: the writes need several change sets; split them";
            return Err(Failure::new(Exit::CheckFailed, text));
        };
        if why.is_dry_run() && is_gate(&limited_roles(context).await) {
            let review = ops::ReviewChanges::new(&self.body(set)).live(true);
            let live = context.question(review).await?.into_inner().live;
            return live.ok_or_else(|| Failure::other("the node returned no live review"));
        }
        count_reads(context, why, self.request(&self.body(set)), preview).await
    }

    /// The node's review. Fails if a limited role does not allow the writes, and a dry run also where they would.
    pub(crate) async fn review(
        &self,
        context: &CliContext,
        why: &WriteArgs,
    ) -> Result<Preview, Failure> {
        if self.writes.is_empty() {
            return Ok(Preview::default());
        }
        self.check_deferrable(why)?;
        let roles = limited_roles(context).await;
        // A gate reviews what others will write.
        let is_for_others = why.is_dry_run() && is_gate(&roles);
        if roles.is_some() && !is_for_others {
            self.check_roles(context).await?;
        }
        let mut preview = self.preview(context, why.is_dry_run()).await?;
        let warnings = &mut preview.warnings;
        let is_allowed = !warnings.iter().any(|one| one.is(Code::Forbidden));
        warnings.retain(|one| !(is_for_others && one.is(Code::Forbidden)));
        // This route reviews the writes as if they were made now.
        if why.is_deferred() {
            warnings.retain(|one| !one.is(Code::PendingChange));
        }
        if why.is_dry_run() && (why.is_override || why.is_deferred() && is_allowed) {
            warnings.extend(self.try_options(context, why).await?);
        }
        Ok(preview)
    }

    async fn check_roles(&self, context: &CliContext) -> Result<(), Failure> {
        for set in &self.sets {
            let check = ops::CheckChanges::new(&self.body(set));
            context.question(check).await?;
        }
        Ok(())
    }

    /// If the node cannot review the writes, a dry run is told so.
    pub(crate) async fn preview(
        &self,
        context: &CliContext,
        is_dry_run: bool,
    ) -> Result<Preview, Failure> {
        if self.writes.is_empty() {
            return Ok(Preview::default());
        }
        let unreviewed = |cause: &str| {
            let text = format!("the changes were not validated: {cause}");
            let warnings = Vec::from_iter(is_dry_run.then(|| Code::Validation.warning(text)));
            Ok(build!(Preview { warnings }))
        };
        // The request would take a gigabyte to build, only to be refused.
        if self.writes.iter().map(Write::values).sum::<usize>() > REVIEW_VALUES_MAX {
            return unreviewed("they are too large for one request");
        }
        let all = Vec::from_iter(0..self.writes.len());
        let review = ops::ReviewChanges::new(&self.body(&all));
        match context.question(review).await {
            Ok(preview) => Ok(preview.into_inner()),
            Err(failure) if failure.exit() == Exit::Denied || failure.is(Code::TooLarge) => {
                unreviewed(&failure.refusal().detail)
            }
            Err(failure) => Err(failure),
        }
    }

    fn check_deferrable(&self, why: &WriteArgs) -> Result<(), Failure> {
        if why.is_deferred() && !self.is_atomic() {
            let text = format!(
                "{}, and only one can be scheduled or approved; split the change",
                self.excess()
            );
            return Err(Failure::usage(text));
        }
        Ok(())
    }

    /// Has the node check a time, a request or an override. Returns what it means for pending changes.
    async fn try_options(
        &self,
        context: &CliContext,
        why: &WriteArgs,
    ) -> Result<Vec<Warning>, Failure> {
        let first = &self.sets[0];
        let post = why.on(self.request(&self.body(first)));
        let previewed = context.question(DryRun::new(post)).await;
        let preview = previewed
            .map_err(|failure| failure.with_places(|pointer| relocated(first, pointer)))?;
        let warnings = preview.into_inner().warnings.into_iter();
        Ok(warnings
            .filter(|one| one.is(Code::PendingConflict) || one.is(Code::PendingChange))
            .collect())
    }

    /// The records come last, so that a pointer into the change set still names its write.
    fn recorded_body(&self, set: &[usize]) -> Value {
        let mut body = self.body(set);
        let records = set
            .iter()
            .filter_map(|at| self.records?.get(self.writes[*at].object));
        if let Some(changes) = body.as_array_mut() {
            changes.extend(records.flatten().map(Compact::value));
        }
        body
    }

    fn body(&self, set: &[usize]) -> Value {
        let changes = set.iter().map(|at| {
            let write = &self.writes[*at];
            let expected = Version::new(write.version).unwrap_or(Version::MAX); // I2
            // The value is set afterwards, because `json!` would copy it.
            let put = write.after.as_ref().map(|_| json!({}));
            let mut change = json!(Change::new(named(write.object), put, Some(expected)));
            if let Some(after) = &write.after {
                change["value"] = after.value();
            }
            change
        });
        changes.collect()
    }
}

/// Those of the caller in all environments. If the session cannot be read, the next request says why.
async fn limited_roles(context: &CliContext) -> Option<Vec<String>> {
    let session = context.call(ops::GetSession::new()).await.ok()?;
    let by_environment = session.into_inner().limited_roles?;
    Some(by_environment.into_values().flatten().collect())
}

fn is_gate(roles: &Option<Vec<String>>) -> bool {
    roles
        .iter()
        .flatten()
        .any(|role| role.parse() == Ok(LimitedRole::Gate))
}

/// Turns a pointer into one change set into a pointer into all writes.
fn relocated(set: &[usize], pointer: &str) -> Option<String> {
    let pointer = pointer.strip_prefix('/')?;
    let (at, rest) = pointer.split_at(pointer.find('/').unwrap_or(pointer.len()));
    Some(format!("/{}{rest}", set.get(at.parse::<usize>().ok()?)?))
}

/// What is written together: a rank, the environment of a segment, and a key. A flag includes its policies.
type Node<'a> = (u8, Option<&'a str>, &'a str);

const SEGMENTS: u8 = 2;
const FLAGS: u8 = 3;

fn node(object: &ObjectId) -> Node<'_> {
    match object.kind() {
        Kind::Setting | Kind::Environment => (0, None, object.key()),
        Kind::Segment => (
            SEGMENTS,
            object.environment().map(|key| key.as_str()),
            object.key(),
        ),
        Kind::Flag | Kind::Policy => (FLAGS, None, object.key()),
        Kind::Experiment => (FLAGS + 1, None, object.key()),
        _ => (1, None, object.key()),
    }
}

/// Groups a flag that loses a variant with the flags that stop requiring it, because those writes are valid only together.
/// Each member maps to the deepest one, which is written last.
fn leaders<'a>(
    writes: &[Write<'a>],
    depths: &BTreeMap<Node<'a>, u8>,
) -> BTreeMap<Node<'a>, Node<'a>> {
    let loses_variant = |write: &&Write<'a>| match [&write.before, &write.after]
        .map(|side| Flag::parse_stored(side.as_ref()?).ok())
    {
        [Some(old), Some(new)] => old
            .variants
            .keys()
            .any(|name| !new.variants.contains_key(name)),
        _ => false,
    };
    let flags = writes
        .iter()
        .filter(|write| write.object.kind() == Kind::Flag);
    let mut groups = BTreeMap::from_iter(
        flags
            .filter(loses_variant)
            .map(|write| (write.object.key(), vec![node(write.object)])),
    );
    for write in writes
        .iter()
        .filter(|write| write.object.kind() == Kind::Policy)
    {
        let before = write
            .before
            .as_ref()
            .filter(|text| !groups.is_empty() && text.contains("prerequisites"));
        for required in before
            .and_then(|text| Policy::parse_stored(text).ok())
            .into_iter()
            .flat_map(|policy| policy.prerequisites)
        {
            if let Some(group) = groups.get_mut(required.flag.as_str()) {
                group.push(node(write.object));
            }
        }
    }
    let mut leaders = BTreeMap::new();
    for group in groups.values() {
        let joined = Vec::from_iter(
            group
                .iter()
                .map(|member| leaders.get(member).copied().unwrap_or(*member)),
        );
        let leader = joined
            .iter()
            .copied()
            .max_by_key(|member| depths.get(member));
        for (member, former) in leaders
            .iter_mut()
            .filter(|(_, former)| joined.contains(former))
        {
            *former = leader.unwrap_or(*member);
        }
        leaders.extend(
            group
                .iter()
                .map(|member| (*member, leader.unwrap_or(*member))),
        );
    }
    leaders
}

/// The length of the longest chain of prerequisites or segments below each node that is put, or that is deleted.
fn depths<'a>(writes: &[Write<'a>], deleted: bool) -> BTreeMap<Node<'a>, u8> {
    let mut edges = Vec::new();
    for write in writes.iter().filter(|one| one.after.is_none() == deleted) {
        let (user, Some(value)) = (
            node(write.object),
            write.after.as_ref().or(write.before.as_ref()),
        ) else {
            continue;
        };
        let used = match write.object.kind() {
            Kind::Segment => segments_named(Kind::Segment, value),
            _ if !value.contains("prerequisites") => continue,
            _ => {
                let needed = Policy::parse_stored(value).map(|policy| policy.prerequisites);
                let needed = needed.into_iter().flatten();
                needed.map(|one| one.flag.to_string()).collect()
            }
        };
        edges.extend(used.into_iter().map(|key| (user, key)));
    }
    let mut depths = BTreeMap::new();
    for _ in 0..DEPTH_MAX {
        let before = std::mem::take(&mut depths);
        for (user, used) in &edges {
            let depth = depths.entry(*user).or_insert(0);
            *depth = (*depth).max(before.get(&(user.0, user.1, used.as_str())).unwrap_or(&0) + 1);
        }
        if depths == before {
            break;
        }
    }
    depths
}
