//! A provider for [OpenFeature](https://openfeature.dev)'s SDK (the crate `open-feature`, 0.3): a [`Client`] decides, in
//! the application. Behind the feature `openfeature`.
//!
//! ```
//! use open_feature::{EvaluationContext, EvaluationErrorCode, OpenFeature};
//! use pennon_client::openfeature::Provider;
//! use pennon_client::testing::TestClient;
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
//! // In an application: `Client::builder(["http://10.0.0.1:7400"]).environment("production").connect().await?`
//! let flags = TestClient::new().set("checkout.new-ui", true).client();
//! let mut api = OpenFeature::singleton_mut().await;
//! api.set_provider(Provider::new(flags)).await;
//!
//! let sdk = api.create_client();
//! let user = EvaluationContext::default()
//!     .with_targeting_key("user-42")
//!     .with_custom_field("country", "DE");
//! assert_eq!(sdk.get_bool_value("checkout.new-ui", Some(&user), None).await, Ok(true));
//!
//! // What cannot be answered is refused, and the default in the code holds.
//! let rows = sdk.get_int_value("checkout.new-ui", Some(&user), None).await;
//! assert_eq!(rows.as_ref().unwrap_err().code, EvaluationErrorCode::TypeMismatch);
//! assert_eq!(rows.unwrap_or(20), 20);
//! # });
//! ```
//!
//! The SDK is told what a node tells the SDKs of other languages
//! (`node/server/src/http/handlers/openfeature.rs`), in the same words, and exposures are recorded as if the client itself
//! had been asked.
//!
//! | asked | OpenFeature is told |
//! |---|---|
//! | a flag that is decided | value, variant, reason; in the metadata `version`, `flagSetId`, `config_version`, `experiment` and `detail` |
//! | on a state beyond the staleness bound | the same with the reason `STALE` |
//! | the same, where [`StalePolicy`](crate::StalePolicy) or the flag wants the caller's default | error `STALE` |
//! | before the first state | error `PROVIDER_NOT_READY` |
//! | a flag that is not there, or archived | error `FLAG_NOT_FOUND` |
//! | a value of another type | error `TYPE_MISMATCH` |
//!
//! A number can be asked for as a float, and as an integer if it is whole and fits an `i64`; a fraction is
//! refused, not rounded. Within an object it is what it was written as (`1` or `1.0`). The SDK has no `null`: a field that is
//! `null` is not there, and an object with a list that has one is refused.
//!
//! The targeting key is the subject key. Without one a subject gets the fallback variant of a rollout by subject key, and the
//! metadata say so. Custom fields are attributes: a date as its milliseconds since 1970, which `before` and `after` read. A list
//! is given as `Arc::new(Attribute::from(["beta", "staff"]))`, an [`Attribute`](crate::Attribute) in the place of a structure, since
//! the SDK has none. The fields of a `StructValue` become dotted attributes such as `org.plan`; other structures are ignored,
//! with one warning per name.
//!
//! The SDK has no events, tracking or shutdown. Use [`Provider::track`], and [`Provider::client`] for
//! [`changes`](Client::changes), [`status_watch`](Client::status_watch) and [`close`](Client::close).

mod context;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use open_feature::provider::{
    FeatureProvider, ProviderMetadata, ProviderStatus, ResolutionDetails,
};
use open_feature::{
    EvaluationContext, EvaluationError, EvaluationErrorCode, EvaluationReason, EvaluationResult,
    FlagMetadata, StructValue, Value,
};
use pennon_evaluator::{Detail, Freshness, Reason as Decided, Subject, ValueRef};

use crate::builder::CONNECT_DEADLINE_DEFAULT;
use crate::eval::evaluation::{Evaluation, Reason};
use crate::eval::flags::Client;
use crate::platform::logging::emit;

static METADATA: LazyLock<ProviderMetadata> = LazyLock::new(|| ProviderMetadata::new("Pennon"));

/// The most attribute names that are warned about.
const WARNED_MAX: usize = 256;

/// Answers OpenFeature's SDK from a [`Client`]. Cloning is as cheap as there, and clones share everything.
#[derive(Clone, Debug)]
pub struct Provider {
    client: Client,
    warned: Arc<Mutex<BTreeSet<String>>>,
}

impl Provider {
    /// Makes a provider of a client. The client goes on working by itself, too.
    pub fn new(client: Client) -> Provider {
        Provider {
            client,
            warned: Arc::default(),
        }
    }

    /// Returns the client that it evaluates with.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Records an outcome for the context's targeting key, as [`Client::track`].
    pub fn track(&self, metric: &str, context: &EvaluationContext, value: impl Into<Option<f64>>) {
        self.client.track(metric, &self.subject(context), value);
    }

    /// The same with tracking details, which are the attributes of [`Client::track_with`]. The detail `pennonId` is
    /// not an attribute, but the id of [`Client::track_once`].
    pub fn track_with(
        &self,
        metric: &str,
        context: &EvaluationContext,
        value: impl Into<Option<f64>>,
        details: impl IntoIterator<Item = (impl Into<String>, impl ToString)>,
    ) {
        let mut attributes: BTreeMap<String, String> = details
            .into_iter()
            .map(|(name, value)| (name.into(), value.to_string()))
            .collect();
        let id = attributes.remove("pennonId").unwrap_or_default();
        let subject = self.subject(context);
        self.client
            .track_once_with(metric, &subject, id, value, attributes);
    }

    fn subject(&self, context: &EvaluationContext) -> Subject {
        let (subject, ignored) = context::convert(context);
        for name in ignored {
            let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
            if warned.len() < WARNED_MAX && warned.insert(name.clone()) {
                emit!(
                    warn,
                    "ignoring an unusable value in the context field {name:?}"
                );
            }
        }
        subject
    }

    /// Decides a flag and reads its value; `wanted` is what that has to be.
    fn resolve<T>(
        &self,
        flag: &str,
        context: &EvaluationContext,
        wanted: &str,
        read: impl FnOnce(ValueRef<'_>) -> Option<T>,
    ) -> EvaluationResult<ResolutionDetails<T>> {
        let subject = self.subject(context);
        self.client.read(|page| {
            let (evaluation, converted) = page.evaluate_as(flag, &subject, read);
            let (Reason::Decided(decided), Some(value)) = (evaluation.reason(), evaluation.value())
            else {
                return Err(why_default(flag, &evaluation));
            };
            let found = value.value_type().as_str();
            let value = converted.ok_or_else(|| {
                let why = format!("{flag} is of type {found}; {wanted} was requested");
                refusal(EvaluationErrorCode::TypeMismatch, why)
            })?;
            Ok(ResolutionDetails {
                value,
                variant: evaluation.variant().map(str::to_owned),
                reason: Some(reason(decided, evaluation.freshness())),
                flag_metadata: Some(metadata(&evaluation)),
            })
        })
    }
}

#[open_feature::async_trait]
impl FeatureProvider for Provider {
    /// Waits for the first state, up to [`CONNECT_DEADLINE_DEFAULT`]; a client that was connected has one. Better
    /// so: while the SDK waits for its default provider, it answers nobody.
    async fn initialize(&mut self, _: &EvaluationContext) {
        let mut watch = self.client.status_watch();
        let rejected =
            async { while !self.client.status().token_rejected && watch.next().await.is_some() {} };
        // The SDK has no use for an error here. The client has logged it, and the status shows it.
        tokio::select! {
            _ = self.client.ready(CONNECT_DEADLINE_DEFAULT) => {}
            () = rejected => {}
        }
    }

    /// Says whether there is a state, and whether it is within the staleness bound. Without one it is an error
    /// as soon as a node was asked in vain. A rejected token is always an error.
    fn status(&self) -> ProviderStatus {
        let status = self.client.status();
        match (status.freshness, status.last_error) {
            _ if status.token_rejected => ProviderStatus::Error,
            (Some(Freshness::Fresh), _) => ProviderStatus::Ready,
            (Some(Freshness::Stale), _) => ProviderStatus::STALE,
            (None, Some(_)) => ProviderStatus::Error,
            (None, None) => ProviderStatus::NotReady,
        }
    }

    fn metadata(&self) -> &ProviderMetadata {
        &METADATA
    }

    async fn resolve_bool_value(
        &self,
        flag_key: &str,
        evaluation_context: &EvaluationContext,
    ) -> EvaluationResult<ResolutionDetails<bool>> {
        let read = |value: ValueRef<'_>| value.as_bool();
        self.resolve(flag_key, evaluation_context, "a boolean", read)
    }

    async fn resolve_int_value(
        &self,
        flag_key: &str,
        evaluation_context: &EvaluationContext,
    ) -> EvaluationResult<ResolutionDetails<i64>> {
        let read = |value: ValueRef<'_>| value.as_i64();
        self.resolve(flag_key, evaluation_context, "a whole number", read)
    }

    async fn resolve_float_value(
        &self,
        flag_key: &str,
        evaluation_context: &EvaluationContext,
    ) -> EvaluationResult<ResolutionDetails<f64>> {
        let read = |value: ValueRef<'_>| value.as_f64();
        self.resolve(flag_key, evaluation_context, "a number", read)
    }

    async fn resolve_string_value(
        &self,
        flag_key: &str,
        evaluation_context: &EvaluationContext,
    ) -> EvaluationResult<ResolutionDetails<String>> {
        let read = |value: ValueRef<'_>| value.as_str().map(str::to_owned);
        self.resolve(flag_key, evaluation_context, "a string", read)
    }

    async fn resolve_struct_value(
        &self,
        flag_key: &str,
        evaluation_context: &EvaluationContext,
    ) -> EvaluationResult<ResolutionDetails<StructValue>> {
        let read = |value: ValueRef<'_>| match converted(value.to_json()) {
            Some(Value::Struct(fields)) => Some(fields),
            _ => None,
        };
        let wanted = "an object without null in a list";
        self.resolve(flag_key, evaluation_context, wanted, read)
    }
}

/// Why nothing is served, so that the caller's default holds.
fn why_default(flag: &str, evaluation: &Evaluation<'_>) -> EvaluationError {
    match (evaluation.reason(), evaluation.detail()) {
        (Reason::NotReady, _) => refusal(
            EvaluationErrorCode::ProviderNotReady,
            "no state has arrived yet".to_owned(),
        ),
        // I5. OpenFeature has no code for it; this is the word that nodes give as the reason.
        (Reason::Stale, _) => refusal(
            EvaluationErrorCode::General("STALE".to_owned()),
            "the state is beyond the staleness bound".to_owned(),
        ),
        (Reason::Decided(_), Some(Detail::Archived)) => refusal(
            EvaluationErrorCode::FlagNotFound,
            format!("the flag {flag} is archived"),
        ),
        // The Rust SDK can return the caller's default only by way of an error.
        (Reason::Decided(_), _) if evaluation.variant().is_some() => refusal(
            EvaluationErrorCode::General("DEFAULT".to_owned()),
            format!("flag {flag} serves the caller's default"),
        ),
        _ => refusal(
            EvaluationErrorCode::FlagNotFound,
            format!("flag {flag} was not found"),
        ),
    }
}

fn refusal(code: EvaluationErrorCode, why: String) -> EvaluationError {
    EvaluationError {
        code,
        message: Some(why),
    }
}

fn reason(decided: Decided, freshness: Freshness) -> EvaluationReason {
    match (freshness, decided) {
        (Freshness::Stale, _) => EvaluationReason::Other("STALE".to_owned()), // I5
        (_, Decided::Disabled) => EvaluationReason::Disabled,
        (_, Decided::TargetMatch | Decided::RuleMatch) => EvaluationReason::TargetingMatch,
        (_, Decided::Split) => EvaluationReason::Split,
        (_, Decided::Static) => EvaluationReason::Static,
        (_, Decided::Default | Decided::PrerequisiteFailed | Decided::FlagNotFound) => {
            EvaluationReason::Default
        }
    }
}

fn metadata(evaluation: &Evaluation<'_>) -> FlagMetadata {
    // Exact: versions end at 2^53.
    let version = evaluation.config_version().get() as i64;
    let mut metadata = FlagMetadata::default().with_value("config_version", version);
    // OpenTelemetry's hooks read these two.
    metadata.add_value("version", version.to_string());
    if let Some((snapshot, _)) = evaluation.seen() {
        metadata.add_value("flagSetId", snapshot.environment().as_str());
    }
    if let Some(experiment) = evaluation.experiment() {
        metadata.add_value("experiment", experiment);
    }
    if let Some(detail) = evaluation.detail() {
        metadata.add_value("detail", detail.as_str());
    }
    for (name, value) in evaluation.metadata().into_iter().flatten() {
        if let Some(text) = value.as_str() {
            metadata.add_value(name, text);
        } else if let Some(is_set) = value.as_bool() {
            metadata.add_value(name, is_set);
        } else if let Some(integer) = value.as_i64() {
            metadata.add_value(name, integer);
        } else if let Some(number) = value.as_f64() {
            metadata.add_value(name, number);
        }
    }
    metadata
}

/// Converts JSON to what the SDK has for it; nothing for `null`, nor for a list with one: without it the others would
/// move up.
fn converted(json: serde_json::Value) -> Option<Value> {
    Some(match json {
        serde_json::Value::Null => return None,
        serde_json::Value::Bool(value) => Value::Bool(value),
        serde_json::Value::Number(number) => match number.as_i64() {
            Some(whole) => Value::Int(whole),
            None => Value::Float(number.as_f64()?),
        },
        serde_json::Value::String(text) => Value::String(text),
        serde_json::Value::Array(items) => {
            let items: Option<Vec<Value>> = items.into_iter().map(converted).collect();
            Value::Array(items?)
        }
        serde_json::Value::Object(fields) => {
            let set = fields.into_iter().filter(|(_, value)| !value.is_null());
            let fields = set.map(|(name, value)| Some((name, converted(value)?)));
            let fields: Option<HashMap<String, Value>> = fields.collect();
            Value::Struct(StructValue { fields: fields? })
        }
    })
}
