//! Settings: what is set once for the whole cluster. Its limits, and how much
//! of the history is kept.
//!
//! What must hold: only settings that this release knows can be written; one that is not stored is
//! not found, like any other object, and what is in force then is said by `effective`, for every
//! field. What a value means is decided by the leader, not here.

use pennon_client::api;
use pennon_evaluator::{Limit, Limits, Retention, Setting};
use pennon_raft_store::command::ObjectId;
use serde_json::{Map, Value};

use super::objects;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};

fn setting(call: &Call) -> Result<Setting, Problem> {
    let name = call.segment("setting").unwrap_or_default();
    name.parse::<Setting>()
        .map_err(|why| Problem::new(Slug::NotFound, why.to_string()))
}

/// What is in force, what would be without the setting, and how far it can go.
pub(crate) async fn effective(call: Call) -> Result<Answer, Problem> {
    let setting = setting(&call)?;
    let object = ObjectId::setting(setting.as_str());
    let read = read::global(&call, Consistency::Linearizable).await?;
    let (effective, default, greatest) = match setting {
        Setting::Limits => (
            fields(read.view.limits().list()),
            fields(Limits::DEFAULT.list()),
            fields(Limits::GREATEST.list()),
        ),
        Setting::History => (
            fields(read.view.retention().list()),
            fields(Retention::DEFAULT.list()),
            fields(Retention::GREATEST.list()),
        ),
    };
    let stored = read.view.object(&object);
    let body = build!(api::EffectiveSetting {
        key: setting.as_str().into(),
        version: read.decided.version,
        effective,
        default,
        greatest,
        stored: stored.map(|found| objects::shown(object.key(), found))
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

fn fields(fields: impl Iterator<Item = Limit>) -> Map<String, Value> {
    let fields = fields.map(|limit| (limit.name.to_owned(), limit.value.into()));
    fields.collect()
}
