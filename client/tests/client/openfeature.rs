//! The provider, asked through OpenFeature's SDK as applications ask it.

use std::time::Duration;

use crate::common::net::{Door, Net, hello};
use crate::common::states::{environment, snapshot_message, state, version};
use open_feature::provider::{FeatureProvider, ProviderStatus};
use open_feature::{
    EvaluationContext, EvaluationError, EvaluationErrorCode, FlagMetadata, OpenFeature,
    StructValue, Value,
};
use pennon_client::openfeature::Provider;
use pennon_client::testing::TestClient;
use pennon_client::{CONNECT_DEADLINE_DEFAULT, Client, FlagKey, StalePolicy};
use pennon_evaluator::wire::{Ages, Intent, SharedFrame, StreamMessage, Visibility};
use pennon_evaluator::{
    ConfigSnapshot, EncodedState, Extended, FlagConfig, Limits, References, SegmentKey,
    TargetingPolicy,
};
use serde_json::json;
use tokio::time::Instant;

const LONG: Duration = Duration::from_secs(3_600);

/// The SDK with this provider alone. Applications share one for the whole process; tests do not.
async fn sdk(client: &Client) -> open_feature::Client {
    let mut api = OpenFeature::default();
    api.set_provider(Provider::new(client.clone())).await;
    api.create_client()
}

fn user() -> EvaluationContext {
    EvaluationContext::default().with_targeting_key("u")
}

/// The code and the message of a refusal.
fn refusal<T: std::fmt::Debug>(
    answer: Result<T, EvaluationError>,
) -> (EvaluationErrorCode, String) {
    let refused = answer.unwrap_err();
    (refused.code, refused.message.unwrap())
}

#[tokio::test]
async fn every_type_is_read_as_what_it_is() {
    let limits = json!({"rows": 7, "ratio": 1.0, "huge": u64::MAX, "none": null, "names": ["a", {"b": true}]});
    let flags = TestClient::new()
        .set("on", true)
        .set("color", "blue")
        .set("rows", 7)
        .set("ratio", 0.25)
        .set("limits", limits)
        .set_for("u", "color", "red");
    let sdk = sdk(&flags).await;
    let user = user();
    let user = Some(&user);
    assert_eq!(sdk.get_bool_value("on", user, None).await, Ok(true));
    let color = async |user| sdk.get_string_value("color", user, None).await.unwrap();
    assert_eq!(color(user).await, "red");
    assert_eq!(color(None).await, "blue");
    assert_eq!(sdk.get_int_value("rows", user, None).await, Ok(7));
    assert_eq!(sdk.get_float_value("ratio", user, None).await, Ok(0.25));
    // Every number is a float, also a whole one.
    assert_eq!(sdk.get_float_value("rows", user, None).await, Ok(7.0));

    let limits = sdk
        .get_struct_value::<StructValue>("limits", user, None)
        .await;
    let names = vec![
        Value::from("a"),
        Value::Struct(StructValue::default().with_field("b", true)),
    ];
    // The SDK has no null, so such a field is not there.
    let expected = StructValue::default()
        .with_field("rows", 7)
        .with_field("ratio", 1.0)
        .with_field("huge", u64::MAX as f64)
        .with_field("names", Value::Array(names));
    assert_eq!(limits, Ok(expected));
}

#[tokio::test]
async fn what_has_another_type_is_refused() {
    let flags = TestClient::new()
        .set("on", true)
        .set("color", "blue")
        .set("ratio", 0.25)
        .set("limits", json!({}))
        .set("gap", json!({"range": [null, 5]}));
    let sdk = sdk(&flags).await;
    let structure = async |flag: &str| {
        let answer = sdk.get_struct_value::<StructValue>(flag, None, None);
        refusal(answer.await)
    };
    let refusals = [
        refusal(sdk.get_bool_value("color", None, None).await),
        refusal(sdk.get_string_value("on", None, None).await),
        refusal(sdk.get_int_value("ratio", None, None).await),
        refusal(sdk.get_float_value("limits", None, None).await),
        structure("color").await,
        // To leave it out would make 5 the first.
        structure("gap").await,
    ];
    let expected = [
        "color is of type string; a boolean was requested",
        "on is of type boolean; a string was requested",
        "ratio is of type number; a whole number was requested",
        "limits is of type object; a number was requested",
        "color is of type string; an object without null in a list was requested",
        "gap is of type object; an object without null in a list was requested",
    ];
    let expected = expected.map(|why| (EvaluationErrorCode::TypeMismatch, why.to_owned()));
    assert_eq!(refusals, expected);
}

#[tokio::test]
async fn without_an_answer_the_default_of_the_caller_holds() {
    // Nobody listens on port 1.
    let starting = Client::builder(["http://127.0.0.1:1"]).environment("production");
    let provider = Provider::new(starting.start().unwrap());
    let answer = provider.resolve_bool_value("on", &user()).await;
    let expected = "no state has arrived yet".to_owned();
    assert_eq!(
        refusal(answer),
        (EvaluationErrorCode::ProviderNotReady, expected)
    );

    let flags = TestClient::with_policy(StalePolicy::ReturnDefault).set("on", true);
    let sdk = sdk(&flags).await;
    let ask = async |flag: &str| sdk.get_bool_value(flag, None, None).await;
    let expected = (
        EvaluationErrorCode::FlagNotFound,
        "flag none was not found".to_owned(),
    );
    assert_eq!(refusal(ask("none").await), expected);
    flags.set_stale(true);
    let (code, why) = refusal(ask("on").await);
    assert_eq!(
        (code.to_string().as_str(), why.as_str()),
        ("STALE", "the state is beyond the staleness bound")
    );
    flags.set_stale(false);
    assert_eq!(ask("on").await, Ok(true));
}

#[tokio::test]
async fn what_is_stale_is_served_and_says_so() {
    let flags = TestClient::new().set("on", true).set_stale(true);
    let sdk = sdk(&flags).await;
    let details = sdk.get_bool_details("on", None, None).await.unwrap();
    let reason = details.reason.unwrap().to_string();
    assert_eq!((details.value, reason.as_str()), (true, "STALE"));
}

#[tokio::test]
async fn exposures_are_recorded_as_with_the_client() {
    let flags = TestClient::new()
        .set("similar-items", true)
        .track("similar-items");
    let sdk = sdk(&flags).await;
    for _ in 0..2 {
        let on = sdk
            .get_bool_value("similar-items", Some(&user()), None)
            .await;
        assert_eq!(on, Ok(true));
    }
    let sent = flags.exposures();
    assert_eq!((sent.len(), sent[0].subject_key.as_str()), (1, "u"));
}

/// Lets a flag need another one, which is not there then.
struct Anything;

impl References for Anything {
    fn segment_exists(&self, _: &SegmentKey) -> bool {
        true
    }

    fn flag_variants(&self, _: &FlagKey) -> Option<Vec<String>> {
        Some(vec!["on".to_owned()])
    }
}

/// A boolean flag as of version 4. Its policy gives everybody `on`, but for what is said here.
fn flag(key: &str, policy: &serde_json::Value) -> EncodedState {
    let (at, limits) = (version(4), Limits::default());
    let mut whole = json!({"enabled": true, "default": {"variant": "on"}});
    let said = policy.as_object().unwrap().clone();
    whole.as_object_mut().unwrap().extend(said);
    let config = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off",
        "archived": key == "archived"});
    let key = FlagKey::try_from(key).unwrap();
    let config = Extended::<FlagConfig>::parse(&key, &config.to_string()).unwrap();
    let policy = Extended::<TargetingPolicy>::parse(&whole.to_string()).unwrap();
    let state = policy
        .compile(&config, [at; 3], &Anything, &limits)
        .unwrap();
    state.encoded(&environment())
}

/// The words are those of `node/server/src/http/handlers/openfeature.rs`.
#[tokio::test(start_paused = true)]
async fn reasons_and_metadata_are_those_that_nodes_tell_other_languages() {
    let off_for = |subject: &str| json!({"targets": [{"variant": "off", "subjects": [subject]}]});
    let german = json!({"attribute": "country", "op": "in", "values": ["DE"]});
    let rule = |when, serve| json!({"rules": [{"id": "r", "when": when, "serve": serve}]});
    // Who cannot be bucketed gets the last one.
    let split = json!({"rollout": {"weights": [{"variant": "on", "weight": 1}, {"variant": "off", "weight": 0}]}});
    let mut experiment = split.clone();
    experiment["rollout"]["experiment"] = json!({"key": "ckt-42"});
    let needs = json!({"prerequisites": [{"flag": "none", "variants": ["on"]}]});
    let off = json!({"variant": "off"});
    let cases = [
        ("static", json!({}), "on", "STATIC"),
        ("disabled", json!({"enabled": false}), "off", "DISABLED"),
        ("target", off_for("u"), "off", "TARGETING_MATCH"),
        ("rule", rule(json!([german]), off), "off", "TARGETING_MATCH"),
        ("default", off_for("v"), "on", "DEFAULT"),
        ("needs", needs, "off", "DEFAULT"),
        ("split", json!({"default": split}), "on", "SPLIT"),
        ("experiment", rule(json!([]), experiment), "on", "SPLIT"),
    ];
    let (net, mut requests) = Net::new();
    let client = net.client().start().unwrap();
    let stream = requests.recv().await.unwrap().stream();
    stream.send(&hello("A", Intent::Full, 4));
    let states = cases.iter().map(|(key, policy, ..)| flag(key, policy));
    let states = states.chain([flag("archived", &json!({}))]).collect();
    let snapshot = ConfigSnapshot::new(environment(), version(4), states).unwrap();
    stream.send(&StreamMessage::snapshot(&snapshot));
    client.ready(LONG).await.unwrap();
    let sdk = sdk(&client).await;

    let german = user().with_custom_field("country", "DE");
    for (flag, _, variant, reason) in cases {
        let told = sdk.get_bool_details(flag, Some(&german), None).await;
        let told = told.unwrap();
        assert_eq!(told.reason.unwrap().to_string(), reason, "{flag}");
        assert_eq!(told.variant.as_deref(), Some(variant), "{flag}");
        assert_eq!(told.value, variant == "on", "{flag}");
        let mut metadata = FlagMetadata::default()
            .with_value("config_version", 4)
            .with_value("version", "4")
            .with_value("flagSetId", "production");
        if flag == "experiment" {
            metadata.add_value("experiment", "ckt-42");
        }
        assert_eq!(told.flag_metadata, metadata, "{flag}");
    }
    // Without a targeting key it is as everywhere, and the metadata say what is missing.
    let nobody = sdk.get_bool_details("split", None, None).await.unwrap();
    let detail = &nobody.flag_metadata.values["detail"];
    assert_eq!(
        (nobody.value, detail),
        (true, &"BUCKETING_KEY_MISSING".into())
    );
    let archived = refusal(sdk.get_bool_value("archived", None, None).await);
    let expected = "the flag archived is archived".to_owned();
    assert_eq!(archived, (EvaluationErrorCode::FlagNotFound, expected));
}

#[tokio::test(start_paused = true)]
async fn the_sdk_waits_for_the_first_state() {
    let (net, mut requests) = Net::new();
    let provider = Provider::new(net.client().start().unwrap());
    assert_eq!(provider.status(), ProviderStatus::NotReady);
    let (mut api, given) = (OpenFeature::default(), provider.clone());
    let serving = async {
        let stream = requests.recv().await.unwrap().stream();
        stream.send(&hello("A", Intent::Full, 4));
        stream.send(&snapshot_message(0, 4));
        stream
    };
    let ((), _stream) = tokio::join!(api.set_provider(given), serving);
    assert_eq!(provider.status(), ProviderStatus::Ready);
    assert_eq!(api.provider_metadata().await.name, "Pennon");
    let at = api.create_client().get_int_value("at", None, None).await;
    assert_eq!(at, Ok(4));

    tokio::time::advance(Duration::from_secs(11)).await;
    assert_eq!(provider.status(), ProviderStatus::STALE);
}

#[tokio::test(start_paused = true)]
async fn the_sdk_waits_no_longer_than_connecting_does() {
    for door in [Door::Refuses, Door::Hangs, Door::Swallows] {
        let (net, _requests) = Net::new();
        net.door("n1:1", door);
        let mut provider = Provider::new(net.client().start().unwrap());
        let began = Instant::now();
        provider.initialize(&user()).await;
        assert_eq!(
            began.elapsed().as_secs(),
            CONNECT_DEADLINE_DEFAULT.as_secs()
        );
        assert_eq!(provider.status(), ProviderStatus::Error, "{door:?}");
    }
}

/// The value, variant and reason of an evaluation, or its error code, in the kit's form.
async fn gherkin_result(sdk: &open_feature::Client, case: &serde_json::Value) -> serde_json::Value {
    let mut context = EvaluationContext::default();
    for (name, value) in case["context"].as_object().unwrap() {
        match value {
            serde_json::Value::String(text) => context.add_custom_field(name, text.as_str()),
            serde_json::Value::Bool(value) => context.add_custom_field(name, *value),
            serde_json::Value::Number(number) => {
                context.add_custom_field(name, number.as_i64().unwrap())
            }
            // The SDK has no null.
            _ => {}
        }
    }
    let (flag, context) = (case["flag"].as_str().unwrap(), Some(&context));
    macro_rules! read {
        ($details:expr, $to_json:expr) => {
            $details.await.map(|found| {
                let reason = found.reason.unwrap().to_string();
                json!({"value": $to_json(found.value), "variant": found.variant, "reason": reason, "flag_key": found.flag_key})
            })
        };
    }
    let fields = |value: StructValue| {
        let fields = value.fields.into_iter().map(|(name, value)| match value {
            Value::Bool(value) => (name, json!(value)),
            Value::Int(value) => (name, json!(value)),
            other => (name, json!(other.as_str().unwrap())),
        });
        serde_json::Value::from_iter(fields)
    };
    let result = match case["type"].as_str().unwrap() {
        "boolean" => read!(
            sdk.get_bool_details(flag, context, None),
            serde_json::Value::from
        ),
        "string" => read!(
            sdk.get_string_details(flag, context, None),
            serde_json::Value::from
        ),
        "integer" => read!(
            sdk.get_int_details(flag, context, None),
            serde_json::Value::from
        ),
        "float" => read!(
            sdk.get_float_details(flag, context, None),
            serde_json::Value::from
        ),
        _ => read!(
            sdk.get_struct_details::<StructValue>(flag, context, None),
            fields
        ),
    };
    result.unwrap_or_else(|why| json!({"value": case["default"], "reason": "ERROR", "error_code": why.code.to_string()}))
}

#[tokio::test(start_paused = true)]
async fn the_gherkin_scenarios_pass() {
    let kit: serde_json::Value =
        serde_json::from_str(include_str!("../../conformance/openfeature.json")).unwrap();
    let (net, mut requests) = Net::new();
    let client = net.client().start().unwrap();
    let stream = requests.recv().await.unwrap().stream();
    stream.send(&hello("A", Intent::Full, 4));
    let flags = kit["flags"].as_object().unwrap().iter();
    // The SDK can return the caller's default only with an error, so "DISABLED reason" does not apply.
    let enabled = flags.filter(|(_, flag)| flag["policy"]["enabled"] == true);
    let states = enabled.map(|(key, flag)| {
        state(
            key,
            &flag["config"].to_string(),
            &flag["policy"].to_string(),
            4,
        )
    });
    let snapshot = ConfigSnapshot::new(environment(), version(4), states.collect()).unwrap();
    stream.send(&StreamMessage::snapshot(&snapshot));
    client.ready(LONG).await.unwrap();
    let sdk = sdk(&client).await;
    let cases = kit["cases"].as_array().unwrap().iter();
    for case in cases.filter(|case| case["scenario"] != "DISABLED reason") {
        let result = gherkin_result(&sdk, case).await;
        for (field, expected) in case["expect"].as_object().unwrap() {
            assert_eq!(&result[field], expected, "{case}");
        }
    }
}

#[test]
fn the_provider_tracks_for_the_targeting_key() {
    let flags = TestClient::new();
    Provider::new(flags.client()).track("revenue", &user(), 9.5);
    let outcome = &flags.outcomes()[0];
    assert_eq!(
        (outcome.subject_key.as_str(), outcome.value),
        ("u", Some(9.5))
    );
}

#[tokio::test(start_paused = true)]
async fn the_metadata_of_a_flag_is_passed_with_its_types() {
    let (net, mut requests) = Net::new();
    let client = net.client().start().unwrap();
    let stream = requests.recv().await.unwrap().stream();
    stream.send(&hello("A", Intent::Full, 4));
    let own = json!({"ticket": "SEARCH-42", "tier": 1, "share": 0.5, "risky": true});
    let mut visibility = Visibility::default();
    visibility.metadata = serde_json::from_value(json!({"search": own})).unwrap();
    let frame = SharedFrame::visibility(&visibility).unwrap();
    let ages = Ages::new(Duration::ZERO, Duration::ZERO);
    stream.bytes([&frame.header(ages)[..], frame.body()].concat());
    let states = vec![flag("search", &json!({})), flag("other", &json!({}))];
    let snapshot = ConfigSnapshot::new(environment(), version(4), states).unwrap();
    stream.send(&StreamMessage::snapshot(&snapshot));
    client.ready(LONG).await.unwrap();
    let sdk = sdk(&client).await;

    let common = FlagMetadata::default()
        .with_value("config_version", 4)
        .with_value("version", "4")
        .with_value("flagSetId", "production");
    let other = sdk.get_bool_details("other", None, None).await.unwrap();
    assert_eq!(other.flag_metadata, common);
    let expected = common
        .with_value("ticket", "SEARCH-42")
        .with_value("tier", 1)
        .with_value("share", 0.5)
        .with_value("risky", true);
    let search = sdk.get_bool_details("search", None, None).await.unwrap();
    assert_eq!(search.flag_metadata, expected);
}

#[test]
fn the_detail_pennon_id_is_the_id_and_no_attribute() {
    let flags = TestClient::new();
    let provider = Provider::new(flags.client());
    provider.track_with(
        "purchase",
        &user(),
        None,
        [("pennonId", 1001), ("size", 42)],
    );
    let outcome = &flags.outcomes()[0];
    assert_eq!(outcome.id.as_deref(), Some("1001"));
    assert_eq!(json!(outcome.attributes), json!({"size": "42"}));
}
