//! Reads Unleash's forms into the features and segments of its client API.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{ReadError, Translation, fields, list};

pub(crate) const EXPECTED: &str = "the response of GET /api/client/features, a state or batch export, or a backup or bootstrap \
     file of Unleash Edge";

/// What has everything that an import needs.
pub(super) const USE_CLIENT_API: &str = "import the response of GET /api/client/features";

#[derive(Default)]
pub(super) struct State {
    pub(super) features: BTreeMap<String, Value>,
    pub(super) segments: BTreeMap<i64, Value>,
    /// The features that the form does not describe fully, and why.
    pub(super) refused: BTreeMap<String, String>,
    /// The features whose variant depends on an order of strategies that the form lacks.
    pub(super) unordered: BTreeSet<String>,
    /// Features that the file says are removed or archived.
    pub(super) removed: Vec<String>,
    /// Whether a feature that is not in the file does not exist.
    pub(super) is_whole: bool,
}

#[derive(Clone, Copy)]
enum Form {
    /// The client API's response, or a state export of version 1.
    Client,
    /// Events of the delta and streaming APIs.
    Events,
    /// A state export from version 2, or a batch export: one list per database table.
    Export,
    /// One or more features from the admin API, each with its `environments`.
    Admin,
    /// Pairs of an environment and a response of the client API.
    EdgeBackup,
    /// `{"NAME": {"enabled": true, "variant": "a"}}`.
    EdgeBootstrap,
}

fn form(document: &Value) -> Option<Form> {
    let is_admin =
        |feature: &Value| feature["name"].is_string() && feature["environments"].is_array();
    let is_backup = |pair: &Value| pair[0].is_string() && pair[1]["features"].is_array();
    let is_bootstrap = |feature: &Value| feature["enabled"].is_boolean();
    if document["features"].is_array() {
        return Some(if document["featureStrategies"].is_array() {
            Form::Export
        } else if list(&document["features"]).any(is_admin) {
            Form::Admin
        } else {
            Form::Client
        });
    }
    if document["events"].is_array() && list(&document["events"]).all(|one| one["type"].is_string())
    {
        return Some(Form::Events);
    }
    match document {
        _ if is_admin(document) => Some(Form::Admin),
        Value::Array(pairs) if !pairs.is_empty() && pairs.iter().all(is_backup) => {
            Some(Form::EdgeBackup)
        }
        Value::Object(features) if !features.is_empty() && features.values().all(is_bootstrap) => {
            Some(Form::EdgeBootstrap)
        }
        _ => None,
    }
}

pub(crate) fn is_form(document: &Value) -> bool {
    form(document).is_some()
}

pub(super) fn read(
    documents: &[Value],
    wanted: Option<&str>,
    out: &mut Translation,
) -> Result<State, ReadError> {
    let mut forms = Vec::new();
    for document in documents {
        let form = form(document).ok_or_else(|| ReadError::unsupported(EXPECTED))?;
        forms.push((form, document));
    }
    let found = forms
        .iter()
        .flat_map(|(form, document)| environments(*form, document));
    let environment = out.choose_environment(wanted, found)?;
    let mut state = State::default();
    let mut projects = Vec::new();
    for (form, document) in forms {
        match form {
            Form::Client | Form::EdgeBackup => {
                for response in responses(document, &environment) {
                    state.add_response(response)?;
                    projects.extend(list(&response["query"]["project"]).filter_map(Value::as_str));
                }
            }
            Form::Events => list(&document["events"]).try_for_each(|event| state.apply(event))?,
            Form::Export => state.add_export(document, &environment, out)?,
            Form::Admin => state.add_admin(document, &environment)?,
            Form::EdgeBootstrap => state.add_bootstrap(document)?,
        }
    }
    if !projects.contains(&"*") {
        out.set_project(projects);
    }
    out.is_partial = !state.is_whole;
    Ok(state)
}

fn environments(form: Form, document: &Value) -> Vec<&str> {
    let names: Vec<&Value> = match form {
        Form::Client => vec![&document["query"]["environment"]],
        Form::Export => list(&document["featureEnvironments"])
            .map(|row| &row["environment"])
            .collect(),
        Form::Admin => admin_features(document)
            .flat_map(|feature| list(&feature["environments"]))
            .map(|one| &one["name"])
            .collect(),
        Form::EdgeBackup => list(document).map(|pair| &pair[0]).collect(),
        Form::Events | Form::EdgeBootstrap => Vec::new(),
    };
    names.into_iter().filter_map(Value::as_str).collect()
}

/// The client API's responses for an environment, in a document that is one or is a backup.
fn responses<'a>(document: &'a Value, environment: &str) -> Vec<&'a Value> {
    if document.is_array() {
        let pairs = list(document).filter(|pair| pair[0] == environment);
        return pairs.map(|pair| &pair[1]).collect();
    }
    match document["query"]["environment"].as_str() {
        Some(other) if other != environment => Vec::new(),
        _ => vec![document],
    }
}

fn admin_features(document: &Value) -> impl Iterator<Item = &Value> {
    let features = document["features"].as_array();
    features
        .map_or(std::slice::from_ref(document), Vec::as_slice)
        .iter()
}

fn name(feature: &Value) -> Result<&str, ReadError> {
    let name = feature["name"].as_str();
    name.ok_or_else(|| ReadError::Form("a feature has no name".into()))
}

/// The rows of a table by a column. The rows of other environments are left out.
fn index<'a>(
    table: &'a Value,
    column: &str,
    environment: &str,
) -> BTreeMap<&'a str, Vec<&'a Value>> {
    let mut rows: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for row in list(table) {
        if let Some(key) = row[column].as_str()
            && row["environment"]
                .as_str()
                .is_none_or(|name| name == environment)
        {
            rows.entry(key).or_default().push(row);
        }
    }
    rows
}

/// The strategies that the server sends to SDKs, in its order.
fn served(strategies: impl Iterator<Item = Value>) -> Value {
    let mut strategies: Vec<_> = strategies.filter(|one| one["disabled"] != true).collect();
    strategies.sort_by_cached_key(|one| {
        let id = one["id"].as_str().map(String::from);
        (one["milestoneId"].is_null(), one["sortOrder"].as_i64(), id)
    });
    strategies.into()
}

/// Whether the first strategy that matches decides the variant, and nothing says which is the first.
fn lacks_order(strategies: &Value) -> bool {
    let variants = |one: &Value| {
        let parameters = ["stickiness", "groupId"].map(|name| &one["parameters"][name]);
        (!one["variants"][0].is_null()).then(|| json!([one["variants"], parameters]))
    };
    list(strategies).any(|one| one["sortOrder"].is_null())
        && list(strategies).any(|one| variants(one) != variants(&strategies[0]))
}

impl State {
    fn add(&mut self, feature: Value) -> Result<(), ReadError> {
        let name = name(&feature)?.to_owned();
        if feature["archived"] == true || feature["archivedAt"].is_string() {
            self.removed.push(name);
        } else if self.features.insert(name.clone(), feature).is_some() {
            return Err(ReadError::Form(format!("the feature {name} appears twice")));
        }
        Ok(())
    }

    fn add_segment(&mut self, segment: &Value) -> Result<(), ReadError> {
        let id = segment["id"].as_i64();
        let id = id.ok_or_else(|| ReadError::Form("a segment has no id".into()))?;
        self.segments.insert(id, segment.clone());
        Ok(())
    }

    fn add_response(&mut self, response: &Value) -> Result<(), ReadError> {
        let query = &response["query"];
        let prefix = query["namePrefix"].as_str().unwrap_or_default();
        self.is_whole |= query["tag"][0].is_null() && prefix.is_empty();
        list(&response["features"]).try_for_each(|feature| self.add(feature.clone()))?;
        list(&response["segments"]).try_for_each(|segment| self.add_segment(segment))
    }

    fn apply(&mut self, event: &Value) -> Result<(), ReadError> {
        match event["type"].as_str().unwrap_or_default() {
            "hydration" => {
                *self = Self::default();
                self.add_response(event)?;
            }
            "feature-updated" => {
                self.features.remove(name(&event["feature"])?);
                self.add(event["feature"].clone())?;
            }
            "feature-removed" => {
                let name = event["featureName"].as_str().unwrap_or_default();
                self.features.remove(name);
                self.removed.push(name.into());
            }
            "segment-updated" => self.add_segment(&event["segment"])?,
            "segment-removed" => {
                if let Some(id) = event["segmentId"].as_i64() {
                    self.segments.remove(&id);
                }
            }
            other => return Err(ReadError::Form(format!("unknown event type {other:?}"))),
        }
        Ok(())
    }

    fn add_export(
        &mut self,
        export: &Value,
        environment: &str,
        out: &mut Translation,
    ) -> Result<(), ReadError> {
        if environment.is_empty() && !export["features"][0].is_null() {
            let message =
                format!("the export does not say which features are enabled; {USE_CLIENT_API}");
            return Err(ReadError::Form(message));
        }
        // A batch export has no version, and holds the features that someone selected.
        let version = export["version"].as_u64();
        self.is_whole |= version.is_some();
        if version >= Some(4) {
            out.notes.insert(format!(
                "a state export has no dependencies between features; if you use them, \
                 {USE_CLIENT_API}"
            ));
        }
        let table = |name: &str, column: &str| index(&export[name], column, environment);
        let states = table("featureEnvironments", "featureName");
        let strategies = table("featureStrategies", "featureName");
        let segments = table("featureStrategySegments", "featureStrategyId");
        let tags = table("featureTags", "featureName");
        let dependencies = table("dependencies", "feature");
        let links = table("links", "feature");
        for feature in list(&export["features"]) {
            let name = name(feature)?;
            let mut feature = feature.clone();
            // Unleash serves a feature as disabled in an environment that its project does not have.
            let state = rows(&states, name).next().unwrap_or(&Value::Null);
            feature["enabled"] = state.get("enabled").cloned().unwrap_or(false.into());
            if state["variants"].is_array() {
                feature["variants"] = state["variants"].clone();
            }
            let joined = rows(&strategies, name).map(|row| {
                let mut strategy = row.clone();
                if let Some(name) = row.get("strategyName") {
                    strategy["name"] = name.clone();
                }
                let used = rows(&segments, row["id"].as_str().unwrap_or_default());
                let used = used
                    .map(|one| &one["segmentId"])
                    .chain(list(&row["segments"]));
                strategy["segments"] = used.cloned().collect();
                strategy
            });
            feature["strategies"] = served(joined);
            if lacks_order(&feature["strategies"]) {
                self.unordered.insert(name.into());
            }
            feature["tags"] = rows(&tags, name)
                .map(|tag| json!({"type": tag["tagType"], "value": tag["tagValue"]}))
                .collect();
            let parents = rows(&dependencies, name).flat_map(|row| list(&row["dependencies"]));
            feature["dependencies"] = parents.cloned().collect();
            feature["links"] = links.contains_key(name).into();
            self.add(feature)?;
        }
        list(&export["segments"]).try_for_each(|segment| self.add_segment(segment))
    }

    fn add_admin(&mut self, document: &Value, environment: &str) -> Result<(), ReadError> {
        for feature in admin_features(document) {
            let name = name(feature)?;
            let state = list(&feature["environments"]).find(|one| one["name"] == environment);
            let state = state.unwrap_or(&Value::Null);
            let mut feature = feature.clone();
            feature["enabled"] = state["enabled"].clone();
            feature["strategies"] = served(list(&state["strategies"]).cloned());
            if lacks_order(&feature["strategies"]) {
                self.unordered.insert(name.into());
            }
            feature["releasePlans"] = state["releasePlans"].clone();
            // Without variantEnvironments=true, the feature's variants can be those of any environment.
            let has_own_variants = state["variants"].is_array() || feature["variants"][0].is_null();
            feature["variants"] = state["variants"].clone();
            let missing = if !state["strategies"].is_array() || !state["releasePlans"][0].is_null()
            {
                Some("strategies")
            } else {
                (!has_own_variants).then_some("variants")
            };
            if let Some(missing) = missing {
                let why =
                    format!("this response of the admin API lacks its {missing}; {USE_CLIENT_API}");
                self.refused.insert(name.into(), why);
            }
            self.add(feature)?;
        }
        Ok(())
    }

    fn add_bootstrap(&mut self, document: &Value) -> Result<(), ReadError> {
        self.is_whole = true;
        fields(document).try_for_each(|(name, simple)| {
            let variant = simple["variant"].as_str();
            let variants =
                Value::from_iter(variant.map(|name| json!({"name": name, "weight": 1000})));
            self.add(json!({"name": name, "enabled": simple["enabled"], "variants": variants}))
        })
    }
}

fn rows<'a>(table: &BTreeMap<&str, Vec<&'a Value>>, key: &str) -> std::vec::IntoIter<&'a Value> {
    table.get(key).cloned().unwrap_or_default().into_iter()
}
