//! Change sets: several writes that happen together or not at all, across environments (I3).
//!
//! What must hold: the body is read completely before anything is sent, and every fault in it is
//! named with its place in the list; the answer has one result per write, in the order of the
//! request.

use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_client::api;
use pennon_editing::projects;
use pennon_evaluator::document::{Document, Policy};
use pennon_evaluator::json_kind;
use pennon_evaluator::{EnvironmentKey, Fault, Version};
use pennon_raft_store::command::{Expected, Kind, ObjectId, Refusal, WriteResult};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite, WRITES_MAX};
use pennon_raft_store::values::PendingAction;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::write::{self, Submitted};
use super::{live, objects, pending, preview};
use crate::http::framework::access;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json::{self, Size};
use crate::http::framework::problem::{Problem, Slug, named};
use crate::http::framework::read::{self, Consistency};

/// Faults named in one answer at most.
const FAULTS_MAX: usize = 100;

/// More objects than any restore has.
const OBJECTS_MAX: usize = 5_000_000;

const FIELDS: [&str; 7] = [
    "op",
    "kind",
    "environment",
    "key",
    "value",
    "expected_version",
    "base",
];

const NAMED_FIELDS: [&str; 4] = ["kind", "environment", "key", "value"];

/// Makes the changes in the body.
pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    if call.expected()?.is_some() {
        let message = "is not supported for change sets; set expected_version on each item";
        return Err(Problem::in_header("If-Match", message));
    }
    let ChangeSet { writes, bases } = read_writable(&call).await?;
    let asked = writes
        .iter()
        .filter(|write| write.object.kind() != Kind::AppliedFile)
        .map(|write| (write.object.clone(), write.operation == Operation::Delete));
    let asked = Vec::from_iter(asked);
    let submitted = match call.param("restore") {
        _ if !bases.is_empty() => return pending::defer_edits(&call, writes, bases).await,
        Some("true") => restore_part(&call, writes).await?,
        _ => write::submit(&call, writes, None, true).await?,
    };
    Ok(respond(&asked, submitted))
}

/// The response to a list of writes, each given with whether it deletes.
pub(super) fn respond(asked: &[(ObjectId, bool)], submitted: Submitted) -> Answer {
    let done = match submitted {
        Submitted::Done(done) => *done,
        Submitted::Deferred(answer) => return answer,
    };
    let by_object: BTreeMap<_, _> = done
        .results
        .iter()
        .map(|result| (&result.object, result))
        .collect();
    let results = asked
        .iter()
        .filter_map(|(object, deleted)| by_object.get(object).map(|result| shown(result, *deleted)))
        .collect();
    let body = build!(api::ChangesWritten {
        version: done.decided.version,
        results,
        warnings: done.warnings,
        delivery: done.delivery
    });
    Answer::json(done.decided, json::text(&body))
}

/// Checks the caller's roles for the changes in the body, for a client that plans its own.
pub(crate) async fn check(call: Call) -> Result<Answer, Problem> {
    let writes = read_writable(&call).await?.writes;
    pending::acted_on(&call, &writes).await?;
    let read = read::global(&call, Consistency::Linearizable).await?;
    let request = Request::new(writes, write::origin(&call)?);
    preview::check_projects(&call, read.view.clone(), &request)?;
    // This route leaves a refusal for the values to the write.
    let warnings = match preview::summary(
        &call,
        read.view.clone(),
        request.clone(),
        preview::Extent::Warnings,
    )
    .await
    {
        Ok(preview) => preview.warnings,
        Err(_) => {
            let objects = request.writes.iter().map(|write| &write.object);
            projects::dependents(&read.view, &call.caller, objects)
        }
    };
    let warnings = Vec::from_iter(warnings.into_iter().filter(|one| one.pointer.is_empty()));
    let body = build!(api::ChangesChecked { warnings });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// Reviews the changes in the body as if they were one change set, for anyone who may see their objects.
pub(crate) async fn review(call: Call) -> Result<Answer, Problem> {
    let writes = read_body(&call, change_set).await?.writes;
    // Planning a token or a pending change would show what only its route may.
    let is_hidden =
        |object: &&ObjectId| !call.caller.may_see(object) || object.kind().is_operational();
    if let Some(object) = writes.iter().map(|write| &write.object).find(is_hidden) {
        let caller = access::described(&call.caller);
        return Err(Problem::forbidden(format!(
            "{caller}, and a change of the {object} cannot be reviewed with it"
        ))); // I12
    }
    write::check_shapes(&call, &writes, true).await?;
    let mut request = Request::new(writes, write::origin(&call)?);
    if call.param("live") == Some("true") {
        // As in the summary, its caller has planned around the kill switches.
        request.origin.base = Some(Version::MAX.get());
        return live::of_request(&call, request, true).await;
    }
    let read = read::global(&call, Consistency::Linearizable).await?;
    let preview = preview::summary(&call, read.view, request, preview::Extent::Effects).await?;
    Ok(Answer::json(read.decided, json::text(&preview)))
}

/// The change set in the body, if the caller may write each of its objects.
async fn read_writable(call: &Call) -> Result<ChangeSet, Problem> {
    let is_restore = call.param("restore") == Some("true") && call.caller.is_admin();
    // A file's object can come with its record, and with the deletion of the one that it takes over.
    if call.size.items
        > if is_restore {
            OBJECTS_MAX
        } else {
            3 * WRITES_MAX
        }
    {
        let refusal = Refusal::Quota {
            what: "writes in one change set".into(),
            max: WRITES_MAX as u64,
        };
        return Err(Problem::refusal(&refusal, true));
    }
    let set = read_body(call, change_set).await?;
    for (at, write) in set.writes.iter().enumerate() {
        // An action needs the roles for what its pending change writes, which `write::check` looks up.
        let is_action = matches!(write.operation, Operation::Pending(_));
        if !is_action && !call.caller.may_write(&write.object) {
            return Err(access::refused_write(&call.caller, at, &write.object)); // I12
        }
    }
    Ok(set)
}

/// Writes one part of a large restore. The writes have their own preconditions, so any digest will do.
async fn restore_part(call: &Call, writes: Vec<RequestedWrite>) -> Result<Submitted, Problem> {
    if !call.caller.is_admin() {
        return Err(Problem::forbidden(
            "restoring requires an admin token".into(),
        )); // I12
    }
    for _ in 0..super::backup::LOOKS_MAX {
        let onto = read::global(call, Consistency::Linearizable)
            .await?
            .view
            .digest();
        match write::submit(call, writes.clone(), Some(onto), true).await {
            Err(problem) if problem.slug() == Slug::StateMoved => {}
            done => return done,
        }
    }
    Err(Problem::state_moved())
}

/// Reads the body from its compact text. A long one takes a blocking thread, so that it delays no other request.
pub(super) async fn read_body<T: Send + 'static>(
    call: &Call,
    read: fn(&str) -> Result<T, Vec<Fault>>,
) -> Result<T, Problem> {
    let body = call.body.clone();
    let parse = move || read(&json::compact(&body)?).map_err(|faults| Problem::faults(&faults));
    match call.body.len() < 64 << 10 {
        true => parse(),
        false => call
            .core()?
            .compute(parse)
            .await
            .map_err(|why| Problem::internal(&why))?,
    }
}

fn shown(result: &WriteResult, deleted: bool) -> api::ChangeWritten {
    build!(api::ChangeWritten {
        object: named(&result.object),
        op: if deleted { "delete" } else { "put" }.into(),
        version: result.version,
        previous_version: result.previous
    })
}

/// The body of a change set.
#[derive(Debug, Default)]
struct ChangeSet {
    writes: Vec<RequestedWrite>,
    /// The values that were edited, by the index of the write.
    bases: BTreeMap<usize, Value>,
}

/// The writes that posting the change set of a preview would make.
pub(super) fn writes_of(changes: &[Value]) -> Result<Vec<RequestedWrite>, Problem> {
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    let set = change_set(&json::text(&changes));
    Ok(set.map_err(|faults| Problem::faults(&faults))?.writes)
}

/// The items of a list, unparsed.
pub(super) fn items(text: &str) -> Option<Vec<&RawValue>> {
    (Size::of(text.as_bytes()).items <= OBJECTS_MAX).then(|| serde_json::from_str(text).ok())?
}

/// The fields of an object, unparsed.
pub(super) fn fields(text: &str) -> Option<BTreeMap<String, &RawValue>> {
    (Size::of(text.as_bytes()).items <= FAULTS_MAX).then(|| serde_json::from_str(text).ok())?
}

/// A compact value without the contents of a list or an object.
pub(super) fn outline(text: &str) -> Value {
    match text.as_bytes().first() {
        Some(b'[') => Value::Array(Vec::new()),
        Some(b'{') => Value::Object(Map::new()),
        _ => serde_json::from_str(text).unwrap_or_default(),
    }
}

fn change_set(body: &str) -> Result<ChangeSet, Vec<Fault>> {
    let items = match items(body) {
        Some(items) if items.is_empty() => {
            return Err(vec![Fault::new(
                "",
                "a change set must have at least one write",
            )]);
        }
        Some(items) => items,
        None => {
            return Err(vec![Fault::new(
                "",
                format!(
                    "must be a list of writes, not {}",
                    json_kind(&outline(body))
                ),
            )]);
        }
    };
    let (mut set, mut faults) = (ChangeSet::default(), Vec::new());
    let mut first: BTreeMap<ObjectId, usize> = BTreeMap::new();
    for (at, item) in items.into_iter().enumerate() {
        match Item::read(at, item) {
            Ok((write, base)) => {
                if let Some(first) = first.insert(write.object.clone(), at) {
                    let message = format!(
                        "{} is written twice in one change set, first by item {first}",
                        write.object
                    );
                    faults.push(Fault::new(format!("/{at}"), message));
                }
                set.writes.push(write);
                set.bases.extend(base.map(|base| (at, base)));
            }
            Err(of_item) => faults.extend(of_item),
        }
        if faults.len() >= FAULTS_MAX {
            break;
        }
    }
    if faults.is_empty() {
        Ok(set)
    } else {
        Err(faults)
    }
}

/// Reads a list of objects with their values. `at`: the pointer to the list.
pub(crate) fn named_values(
    at: &str,
    items: Vec<&RawValue>,
) -> Result<BTreeMap<ObjectId, Arc<str>>, Vec<Fault>> {
    let (mut objects, mut faults) = (BTreeMap::new(), Vec::new());
    for (n, item) in items.into_iter().enumerate() {
        let pointer = format!("{at}/{n}");
        match Item::open(&pointer, item, &NAMED_FIELDS).and_then(Item::named_value) {
            Ok((object, _)) if objects.contains_key(&object) => {
                let message = format!("{object} is in the list twice");
                faults.push(Fault::new(pointer, message));
            }
            Ok((object, value)) => {
                objects.insert(object, value);
            }
            Err(of_item) => faults.extend(of_item),
        }
        if faults.len() >= FAULTS_MAX {
            break;
        }
    }
    match faults.is_empty() {
        true => Ok(objects),
        false => Err(faults),
    }
}

/// One item of a list while it is read.
struct Item<'a> {
    at: String,
    /// The [`outline`] of each field, and its text.
    fields: Map<String, Value>,
    texts: BTreeMap<String, &'a RawValue>,
    faults: Vec<Fault>,
}

impl<'a> Item<'a> {
    fn open(at: &str, item: &'a RawValue, known: &[&str]) -> Result<Self, Vec<Fault>> {
        let texts = match fields(item.get()) {
            Some(texts) => texts,
            None => {
                let other = outline(item.get());
                let message = format!(
                    "must be {{{}}}, not {}",
                    known.join(", "),
                    json_kind(&other)
                );
                return Err(vec![Fault::new(at, message)]);
            }
        };
        let mut item = Self {
            at: at.to_owned(),
            fields: texts
                .iter()
                .map(|(name, text)| (name.clone(), outline(text.get())))
                .collect(),
            texts,
            faults: Vec::new(),
        };
        let unknown: Vec<_> = item
            .fields
            .keys()
            .filter(|name| !known.contains(&name.as_str()))
            .cloned()
            .collect();
        for name in unknown {
            item.fault(
                &name,
                format!("unknown field {name:?}; allowed: {}", known.join(", ")),
            );
        }
        Ok(item)
    }

    fn named_value(mut self) -> Result<(ObjectId, Arc<str>), Vec<Fault>> {
        let object = self.object();
        let value = self.texts.remove("value");
        if value.is_none() {
            self.fault("value", "the field \"value\" is required");
        }
        match (object, value) {
            (Some(object), Some(value)) if self.faults.is_empty() => {
                Ok((object, value.get().into()))
            }
            _ => Err(self.faults),
        }
    }

    fn read(at: usize, item: &'a RawValue) -> Result<(RequestedWrite, Option<Value>), Vec<Fault>> {
        let mut item = Self::open(&format!("/{at}"), item, &FIELDS)?;
        let object = item.object();
        let operation = item.operation();
        let expected = item.expected();
        if let (Some(Operation::Pending(_)), Some(object)) = (&operation, &object)
            && object.kind() != Kind::Pending
        {
            item.fault("op", "is allowed only for a pending change");
        }
        let base = item
            .texts
            .remove("base")
            .map(|text| serde_json::from_str(text.get()).unwrap_or_default());
        let is_policy = object
            .as_ref()
            .is_some_and(|one| one.kind() == Kind::Policy);
        let is_edit = is_policy && matches!(operation, Some(Operation::Put(_)));
        if base
            .as_ref()
            .is_some_and(|base| !is_edit || Policy::from_json(base).is_err())
        {
            item.fault(
                "base",
                "must be a policy, and is allowed only in a put of one",
            );
        }
        match (object, operation) {
            (Some(object), Some(operation)) if item.faults.is_empty() => {
                Ok((RequestedWrite::new(object, operation, expected), base))
            }
            _ => Err(item.faults),
        }
    }

    fn fault(&mut self, field: &str, message: impl Into<String>) {
        let field = field.replace('~', "~0").replace('/', "~1");
        self.faults
            .push(Fault::new(format!("{}/{field}", self.at), message));
    }

    /// A field that must be a string.
    fn string(&mut self, name: &str) -> Option<String> {
        match self.fields.get(name) {
            Some(Value::String(text)) => return Some(text.clone()),
            Some(other) => {
                let message = format!("must be a string, not {}", json_kind(other));
                self.fault(name, message);
            }
            None => self.fault(name, format!("the field {name:?} is required")),
        }
        None
    }

    fn object(&mut self) -> Option<ObjectId> {
        let kind = self.string("kind").and_then(|word| {
            let kind = word.parse::<Kind>().ok();
            if kind.is_none() {
                let known = Kind::ALL.map(Kind::as_str).join(", ");
                self.fault("kind", format!("unknown kind {word:?}; allowed: {known}"));
            }
            kind
        });
        let key = self.string("key");
        let kind = kind?;
        let environment = match (kind.is_scoped(), self.fields.contains_key("environment")) {
            (true, _) => Some(self.string("environment").and_then(|text| {
                EnvironmentKey::try_from(text)
                    .map_err(|why| self.fault("environment", why.to_string()))
                    .ok()
            })?),
            (false, true) => {
                self.fault(
                    "environment",
                    format!("must be omitted for kind {}", kind.as_str()),
                );
                None
            }
            (false, false) => None,
        };
        let key = key?;
        let object = objects::id_of(kind, environment, key)?;
        object.map_err(|why| self.fault("key", why)).ok()
    }

    fn operation(&mut self) -> Option<Operation> {
        let op = self.string("op")?;
        match (op.as_str(), self.texts.remove("value").map(RawValue::get)) {
            ("put", Some(value)) => Some(Operation::Put(value.into())),
            ("members", Some(value)) => {
                let edit =
                    serde_json::from_str(value).map_err(|why| self.fault("value", why.to_string()));
                edit.ok().map(Operation::Members)
            }
            ("spare", Some(value)) => {
                let spared =
                    serde_json::from_str(value).map_err(|why| self.fault("value", why.to_string()));
                Some(Operation::Pending(
                    PendingAction::Spare(spared.ok()?).into(),
                ))
            }
            ("put" | "members" | "spare", None) => {
                self.fault("value", format!("the field \"value\" is required for {op}"));
                None
            }
            ("delete", None | Some("null")) => Some(Operation::Delete),
            ("cancel", None | Some("null")) => {
                Some(Operation::Pending(PendingAction::Cancel.into()))
            }
            ("delete" | "cancel", Some(_)) => {
                self.fault("value", format!("must be omitted for {op}"));
                None
            }
            (other, _) => {
                self.fault(
                    "op",
                    format!("unknown op {other:?}; allowed: put, delete, members, cancel, spare"),
                );
                None
            }
        }
    }

    fn expected(&mut self) -> Expected {
        let found = match self.fields.get("expected_version") {
            None | Some(Value::Null) => return Expected::Any,
            Some(value) => value.as_u64().and_then(Version::new),
        };
        match found {
            Some(Version::ZERO) => Expected::Absent,
            Some(version) => Expected::At(version),
            None => {
                self.fault(
                    "expected_version",
                    "must be an integer version, or 0 if the object must not exist",
                );
                Expected::Any
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pointers(body: Value) -> Vec<String> {
        change_set(&body.to_string())
            .unwrap_err()
            .into_iter()
            .map(|fault| fault.pointer)
            .collect()
    }

    #[test]
    fn a_list_of_writes_is_read() {
        let body = json!([
            {"op": "put", "kind": "flag", "key": "a/b", "value": {"z": 1, "a": 2}, "expected_version": 0},
            {"op": "delete", "kind": "policy", "environment": "e", "key": "f", "expected_version": 7},
            {"op": "delete", "kind": "environment", "key": "e"},
        ]);
        let read = change_set(&body.to_string()).unwrap().writes;
        assert_eq!(read[0].object, ObjectId::flag("a/b"));
        assert_eq!(read[0].operation, Operation::Put(r#"{"z":1,"a":2}"#.into()));
        let expected: Vec<_> = read.iter().map(|write| write.expected).collect();
        assert_eq!(
            expected,
            [
                Expected::Absent,
                Expected::At(Version::new(7).unwrap()),
                Expected::Any
            ]
        );
    }

    #[test]
    fn every_fault_has_its_place() {
        assert_eq!(pointers(json!({})), [""]);
        assert_eq!(pointers(json!([])), [""]);
        let body = json!([
            1,
            {"op": "patch", "kind": "flag", "key": "a b"},
            {"op": "put", "kind": "policy", "key": "f", "exp/ected": 1, "expected_version": "7"},
            {"op": "delete", "kind": "flag", "environment": "e", "key": "f", "value": 1},
            {"op": "delete", "kind": "flag", "key": "g"},
            {"op": "delete", "kind": "flag", "key": "g"},
        ]);
        let expected = [
            "/0",
            "/1/key",
            "/1/op",
            "/2/exp~1ected",
            "/2/environment",
            "/2/value",
            "/2/expected_version",
            "/3/environment",
            "/3/value",
            "/5",
        ];
        assert_eq!(pointers(body), expected);
    }
}
