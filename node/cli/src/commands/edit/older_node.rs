//! A node before release 0.6.0 takes no typed edits. The CLI then runs the node's function on a copy of the objects.

use pennon_client::admin::Response;
use pennon_client::api::{self, DryRun, FlagEdit, Preview, PreviewRequest, ValidationProblem, ops};
use pennon_editing::edits::typed::{Applied, PolicyEdits};
use pennon_editing::placeholder::{self, History};
use pennon_editing::present::named;
use pennon_editing::stored;
use pennon_evaluator::Code;
use pennon_evaluator::document::{Policy, Rule};
use pennon_raft_store::command::{Change, Kind, ObjectId, Origin};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{RuleShare, uncompiled};
use serde_json::json;

use super::{document, draft, explained};
use crate::commands::change_sets::id_of;
use crate::commands::write::WriteArgs;
use crate::failure::{Exit, Failure};
use crate::remote::connection::Asking;

/// Whether the node refused a request as a whole. A newer one has a narrower code for an invalid edit.
pub(crate) fn is_unsupported(failure: &Failure) -> bool {
    let problem = serde_json::from_value::<ValidationProblem>(failure.problem());
    failure.is(Code::Validation)
        && problem.is_ok_and(|problem| problem.faults.iter().all(|fault| fault.pointer.is_empty()))
}

/// The review of the one edit of a command.
pub(super) async fn preview(
    asking: &Asking,
    request: &PreviewRequest,
    edit: &FlagEdit,
    why: &WriteArgs,
) -> Result<Response<Preview>, Failure> {
    let policy = id_of(&api::ObjectName::policy(&edit.environment, &edit.flag))?;
    let view = read(asking, &policy, edit).await?;
    let is_placeholder = placeholder::is_stored(&view, &history(asking, &policy).await?, &policy);
    let applied = PolicyEdits::read(&view, &edit.edits)
        .and_then(|edits| edits.apply(&view, &policy, is_placeholder?, why.at_ms()));
    let Applied {
        mut values,
        base,
        notes,
    } = applied.map_err(|why| {
        explained(
            Failure::other(why.to_string()),
            why.code(),
            why.owner(),
            why.field(),
            request,
        )
    })?;
    let (object, value) = values
        .pop_first()
        .ok_or_else(|| Failure::other("the edit has no result"))?;
    let current = stored::value(&view, &object);
    let mut scheduled = None;
    let response = match base {
        Some(base) if base != value => {
            let mut change = api::Change::new(named(&object), Some(value), None);
            change.base = Some(base);
            let post = ops::PostChanges::new(&json!([scheduled.insert(change)]));
            asking.question(DryRun::new(why.on(post))).await?
        }
        base => {
            let mut drafted = draft(&named(&object), base.unwrap_or(current), value);
            drafted.subjects.clone_from(&request.subjects);
            asking.question(ops::PreviewChanges::new(&drafted)).await?
        }
    };
    Ok(response.map(|mut preview| {
        preview
            .changes
            .extend(scheduled.map(|change| json!(change)));
        preview.warnings.extend(notes);
        preview
    }))
}

/// The objects that an edit of this policy reads.
async fn read(asking: &Asking, policy: &ObjectId, edit: &FlagEdit) -> Result<Machine, Failure> {
    let flag = policy.sibling(Kind::Flag);
    let mut found = vec![(flag.clone(), asking.get(&named(&flag)).await?)];
    let mut wanted = Vec::from([Kind::Segment, Kind::KillSwitch].map(|kind| policy.sibling(kind)));
    wanted.extend(
        edit.edits
            .iter()
            .filter_map(|one| ObjectId::of_kind(Kind::Flag, None, one.flag.as_ref()?).ok()),
    );
    if let Some((stored, environment)) =
        asking.find(&named(policy)).await?.zip(policy.environment())
    {
        let current: Policy = document(&stored.value)?;
        let shares = current
            .segments()
            .filter(|key| RuleShare::is_generated(policy.key(), key));
        wanted.extend(shares.map(|key| ObjectId::segment(environment.clone(), key)));
        let experiments = current.rules.iter().filter_map(Rule::experiment);
        wanted.extend(
            experiments.map(|one| ObjectId::experiment(environment.clone(), one.key.shared())),
        );
        found.push((policy.clone(), stored));
    }
    for object in wanted {
        found.extend(
            asking
                .find(&named(&object))
                .await?
                .map(|stored| (object, stored)),
        );
    }
    let pending = asking.list(Kind::Pending, None).await?.into_inner().items;
    found.extend(
        pending
            .into_iter()
            .map(|one| (ObjectId::pending(one.key.as_str()), one)),
    );
    Ok(uncompiled(found.into_iter().map(|(object, stored)| {
        (object, stored.version, stored.value.to_string().into())
    })))
}

/// The latest changes of a policy and its kill switch.
async fn history(asking: &Asking, policy: &ObjectId) -> Result<History, Failure> {
    let mut changes = Vec::new();
    for object in [policy.clone(), policy.sibling(Kind::KillSwitch)] {
        let lines = match asking.call(ops::ListHistory::new(&named(&object))).await {
            Err(failure) if failure.exit() == Exit::NotFound => continue,
            page => page?.into_inner().items,
        };
        for line in lines {
            let time = line.origin.updated_at.parse::<jiff::Timestamp>();
            let time =
                time.map_err(|why| Failure::other(format!("invalid time in the history: {why}")))?;
            changes.push(Change {
                object: object.clone(),
                version: line.version,
                previous: line.previous_version,
                time_ms: time.as_millisecond().unsigned_abs(),
                origin: Origin::new(&line.origin.updated_by, None),
                value: line.value.map(|value| value.to_string().into()),
            });
        }
    }
    Ok(Box::new(move |object, version| {
        Ok(changes
            .iter()
            .find(|one| one.object == *object && one.version <= version)
            .cloned())
    }))
}
