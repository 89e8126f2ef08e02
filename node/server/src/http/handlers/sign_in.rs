//! Sign-in and sign-out. There are no cookies, so no other site can act in a person's name.

use http::header::{CACHE_CONTROL, HeaderValue};
use pennon_client::admin::NewToken;
use pennon_client::api;
use pennon_cluster::auth::Caller;
use pennon_editing::stored;
use pennon_evaluator::{Code, TokenKind, TokenRole};
use pennon_raft_store::command::{Expected, ObjectId, Origin, Outcome};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::preview::invalid;
use super::{objects, write};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::route::{TIMEOUT_DEFAULT, WAIT_DEFAULT};
use crate::oidc::{Person, Provider, SignInError, write_roles};

fn answer(body: &impl Serialize) -> Answer {
    Answer::text(http::StatusCode::OK, "application/json", json::text(body))
        .header(CACHE_CONTROL, HeaderValue::from_static("no-store"))
}

fn read<T: DeserializeOwned>(call: &Call) -> Result<(&Provider, T), Problem> {
    let provider = call.app.oidc.as_ref().ok_or_else(|| {
        Problem::new(
            Slug::NotFound,
            "sign-in is not configured; start the nodes with --oidc-file",
        )
    })?;
    Ok((
        provider,
        serde_json::from_value(json::parse(&call.body)?).map_err(invalid)?,
    ))
}

fn refused(why: SignInError) -> Problem {
    let text = why.to_string();
    match why {
        SignInError::Invalid(_) => Problem::unauthenticated(&text),
        SignInError::Unavailable(_) => Problem::not_ready("sign-in", vec![text]),
        SignInError::NoRole { .. } => Problem::forbidden(text),
    }
}

pub(crate) async fn options(call: Call) -> Result<Answer, Problem> {
    Ok(answer(&build!(api::SignInOptions {
        oidc: call.app.oidc.is_some()
    })))
}

pub(crate) async fn start(call: Call) -> Result<Answer, Problem> {
    let (provider, request) = read::<api::SignInStart>(&call)?;
    Ok(answer(
        &provider
            .start(&request.redirect_uri)
            .await
            .map_err(refused)?,
    ))
}

pub(crate) async fn finish(call: Call) -> Result<Answer, Problem> {
    let (core, (provider, request)) = (call.core()?, read(&call)?);
    let Person {
        id,
        name,
        roles,
        warning,
    } = provider.finish(request).await.map_err(refused)?;
    let view = core.view();
    let exists = |key: &str| key == "*" || view.environments().any(|one| one.as_str() == key);
    for environment in roles.keys().filter(|key| !exists(key)) {
        tracing::warn!(
            environment,
            "--oidc-file gives a role in an environment that does not exist"
        );
    }
    let is_everywhere = roles.contains_key("*");
    let token = match is_everywhere && roles.values().all(|one| one.role == TokenRole::Admin) {
        true => NewToken::admin(),
        false => NewToken::of(
            TokenKind::Writer,
            Vec::from_iter(
                roles
                    .keys()
                    .filter(|name| !is_everywhere || *name == "*")
                    .cloned(),
            ),
        ),
    };
    let mut value = token.value();
    value["person"] = json!({"id": id, "name": name});
    value["expires_at"] =
        objects::time(core.replica.clock.unix_ms() + provider.session.as_millis() as u64).into();
    if value["kind"] == "writer" {
        write_roles(&roles, &mut value);
    }
    let write = RequestedWrite::new(
        ObjectId::token(token.id()),
        Operation::Put(value.to_string().into()),
        Expected::Absent,
    );
    let origin = Origin {
        actor: format!("token/{} ({name})", token.id()).into(),
        request: None,
        reason: Some("sign-in".into()),
        ..Origin::default()
    };
    let version = match core
        .submit(Request::new(vec![write], origin), TIMEOUT_DEFAULT)
        .await
        .map_err(|why| Problem::write(&why, false))?
    {
        Outcome::Written { version, .. } => version,
        Outcome::Refused { refusal, .. } => return Err(Problem::refusal(&refusal, false)),
    };
    let view = core
        .at_least(version, WAIT_DEFAULT)
        .await
        .map_err(|why| Problem::read(&why))?;
    let caller = call
        .app
        .admin_tokens()
        .caller(token.text(), Some(&view))
        .ok_or_else(|| Problem::unauthenticated("the sign-in was revoked"))?;
    let mut session = session_of(&caller, &view);
    session.token = Some(token.text().into());
    session.warning = warning;
    Ok(answer(&session))
}

fn session_of(caller: &Caller, view: &Machine) -> api::Session {
    let names = view.environments().map(|key| key.as_str()).chain(["*"]);
    let roles = names.filter_map(|name| {
        Some((
            name.to_owned(),
            json!(caller.role(name)?).as_str()?.to_owned(),
        ))
    });
    let limited = caller.token().filter(|token| token.has_limited_roles());
    let limited_roles = limited.map(|token| {
        let covered = view.environments().filter(|key| token.covers(key.as_str()));
        let lists = covered.map(|key| {
            let roles = token.limited_roles(key.as_str()).iter();
            (key.to_string(), roles.map(ToString::to_string).collect())
        });
        lists.collect()
    });
    build!(api::Session {
        limited_roles,
        name: caller
            .token()
            .and_then(|token| token.name())
            .map(String::from)
            .or(caller.name())
            .unwrap_or_default(),
        id: caller.holder(None),
        is_sign_in: caller.token().is_some_and(|token| token.is_sign_in()),
        roles: roles.collect()
    })
}

pub(crate) async fn session(call: Call) -> Result<Answer, Problem> {
    Ok(answer(&session_of(&call.caller, &call.core()?.view())))
}

/// Ends the caller's sign-in. It expires instead of being revoked, so their pending changes go on.
pub(crate) async fn sign_out(call: Call) -> Result<Answer, Problem> {
    let token = call
        .caller
        .token()
        .filter(|token| token.is_sign_in())
        .ok_or_else(|| {
            invalid("this token is no sign-in; an admin can revoke it").with_code(Code::NotSignedIn)
        })?;
    let object = ObjectId::token(token.id.shared());
    let mut value = stored::value(&call.core()?.view(), &object);
    value["expires_at"] = objects::time(0).into();
    write::one(
        &call,
        object,
        Operation::Put(value.to_string().into()),
        Expected::Present,
    )
    .await
}
