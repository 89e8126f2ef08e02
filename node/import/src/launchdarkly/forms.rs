//! Reads LaunchDarkly's forms into the objects of its SDK payload.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{ReadError, Translation, fields, list};

pub(crate) const EXPECTED: &str = "the response of GET /sdk/latest-all, a file for the SDKs' file data source, events of \
     GET /all, or the response of GET /api/v2/flags/PROJECT?env=ENVIRONMENT&summary=0";

/// What has everything that an import needs.
pub(super) const USE_PAYLOAD: &str = "import the response of GET /sdk/latest-all";

pub(super) const TWICE: &str = "the file defines it more than once";

/// Objects by key, including deleted ones.
type Stored = BTreeMap<String, Value>;

#[derive(Default)]
pub(super) struct Payload {
    pub(super) flags: Stored,
    pub(super) segments: Stored,
    /// The flags that the form does not describe fully, and why.
    pub(super) refused: BTreeMap<String, String>,
    /// The segments that have several definitions.
    pub(super) ambiguous_segments: BTreeSet<String>,
    /// Whether an object that is not in the file does not exist.
    pub(super) is_whole: bool,
}

enum Form<'a> {
    /// The SDK payload, a `put` event, or a file data source.
    Payload(&'a Value),
    /// A `patch` or `delete` event, with the kind and key of its object.
    Change(&'a str, &'a str),
    /// Flags from the REST API.
    Rest(&'a [Value]),
}

fn form(document: &Value) -> Option<Form<'_>> {
    let is_flag = |flag: &Value| flag.get("variations").is_some() || flag["deleted"] == true;
    let is_payload = |data: &Value| {
        let flags = data["flags"].as_object();
        data["flagValues"].is_object()
            || flags.is_some_and(|flags| flags.is_empty() || flags.values().any(is_flag))
    };
    if let Some(data) = [document, &document["data"]]
        .into_iter()
        .find(|data| is_payload(data))
    {
        return Some(Form::Payload(data));
    }
    let path = document["path"].as_str().unwrap_or_default();
    if let Some((kind @ ("flags" | "segments"), key)) = path.trim_start_matches('/').split_once('/')
        && (document["data"].is_object() || document["version"].is_number())
    {
        return Some(Form::Change(kind, key));
    }
    let items = document["items"].as_array();
    let items = items.map_or(std::slice::from_ref(document), Vec::as_slice);
    let is_rest =
        |item: &Value| item["key"].is_string() && item["variations"][0].get("value").is_some();
    let is_last_page = items.is_empty() && document["totalCount"].is_number();
    (is_last_page || !items.is_empty() && items.iter().all(is_rest)).then_some(Form::Rest(items))
}

/// The pages or flags that were merged into an array, or else the document itself.
fn parts(document: &Value) -> &[Value] {
    let merged = document.as_array().filter(|parts| !parts.is_empty());
    merged.map_or(std::slice::from_ref(document), Vec::as_slice)
}

pub(crate) fn is_form(document: &Value) -> bool {
    parts(document).iter().all(|part| form(part).is_some())
}

pub(super) fn read(
    documents: &[Value],
    environment: Option<&str>,
    out: &mut Translation,
) -> Result<Payload, ReadError> {
    let mut payload = Payload::default();
    let mut listed = Vec::new();
    let documents = Vec::from_iter(documents.iter().flat_map(parts));
    for &document in &documents {
        match form(document) {
            Some(Form::Payload(data)) => {
                // A stream starts again after a reconnection. Several files add up, as in the SDKs.
                if document.get("data").is_some() {
                    payload = Payload::default();
                }
                payload.add(data);
            }
            Some(Form::Change(kind, key)) => payload.change(kind, key, document),
            Some(Form::Rest(items)) => listed.extend(items),
            None => return Err(ReadError::unsupported(EXPECTED)),
        }
    }
    let environments = listed.iter().flat_map(|flag| fields(&flag["environments"]));
    let environments = environments.map(|(name, _)| name.as_str());
    let environment = out.choose_environment(environment, environments)?;
    let projects: BTreeSet<_> = listed.iter().filter_map(|flag| project(flag)).collect();
    if projects.len() > 1 {
        let message = "it has flags of several projects; import each project separately";
        return Err(ReadError::Form(message.into()));
    }
    out.set_project(projects);
    for flag in listed {
        payload.add_rest(flag, &flag["environments"][environment.as_str()]);
    }
    let is_whole_listing = documents
        .iter()
        .all(|page| is_unfiltered(page) && page["totalCount"] == payload.flags.len());
    let total = documents
        .iter()
        .filter_map(|page| page["totalCount"].as_u64())
        .max();
    let found = payload.flags.len() as u64;
    out.unread = total.filter(|total| found < *total).map(|total| {
        format!(
            "the file has only {found} of {total} flags; add the other pages of the \
             listing to it, or {USE_PAYLOAD}"
        )
    });
    out.is_partial = !payload.is_whole && !is_whole_listing;
    Ok(payload)
}

fn link(object: &Value) -> Option<&str> {
    object["_links"]["self"]["href"].as_str()
}

fn project(flag: &Value) -> Option<&str> {
    link(flag)?
        .strip_prefix("/api/v2/flags/")?
        .split('/')
        .next()
}

fn is_unfiltered(page: &Value) -> bool {
    let filters = ["filter=", "tag=", "archived=true"];
    link(page).is_some_and(|link| !filters.iter().any(|filter| link.contains(filter)))
}

impl Payload {
    fn add(&mut self, data: &Value) {
        self.is_whole = true;
        for (key, flag) in fields(&data["flags"]) {
            self.add_flag(key, flag.clone());
        }
        for (key, value) in fields(&data["flagValues"]) {
            let flag = json!({"on": true, "variations": [value], "fallthrough": {"variation": 0}});
            self.add_flag(key, flag);
        }
        for (key, segment) in fields(&data["segments"]) {
            let other = self.segments.insert(key.clone(), segment.clone());
            if other.is_some_and(|other| other != *segment) {
                self.ambiguous_segments.insert(key.clone());
            }
        }
    }

    fn add_flag(&mut self, key: &str, flag: Value) {
        if self.flags.get(key).is_some_and(|other| *other != flag) {
            self.refused.insert(key.into(), TWICE.into());
        }
        self.flags.insert(key.into(), flag);
    }

    /// Applies an event unless it is older than the object, as the SDKs do.
    fn change(&mut self, kind: &str, key: &str, event: &Value) {
        let objects = match kind {
            "flags" => &mut self.flags,
            _ => &mut self.segments,
        };
        let deleted = json!({"deleted": true, "version": event["version"]});
        let new = event.get("data").cloned().unwrap_or(deleted);
        let old = objects.get(key).and_then(|old| old["version"].as_u64());
        if old
            .zip(new["version"].as_u64())
            .is_none_or(|(old, new)| old < new)
        {
            objects.insert(key.into(), new);
        }
    }

    /// Joins a flag of the REST API with its configuration in one environment.
    fn add_rest(&mut self, item: &Value, configuration: &Value) {
        let key = item["key"].as_str().unwrap_or_default();
        let shared = fields(item).filter(|(name, _)| *name != "environments");
        let mut flag: Value = shared
            .chain(fields(configuration))
            .map(|(name, value)| (name, value.clone()))
            .collect();
        flag["deleted"] = (item["archived"] == true || configuration["archived"] == true).into();
        // Without a configuration it is not known to be off.
        flag["on"] = (configuration["on"] != false).into();
        flag["clientSide"] = (item["includeInSnippet"] == true).into();
        let variations = || list(&item["variations"]);
        flag["variations"] = variations().map(|one| one["value"].clone()).collect();
        flag["variation names and descriptions"] = variations()
            .any(|one| one["name"].is_string() || one["description"].is_string())
            .into();
        let rules = list(&configuration["rules"]).filter(|rule| rule["disabled"] != true);
        flag["rules"] = rules.cloned().collect();
        flag["disabled rules"] = list(&configuration["rules"])
            .any(|rule| rule["disabled"] == true)
            .into();
        if item["experiments"]["items"][0].is_null() {
            flag["experiments"] = Value::Null;
        }
        if let Some(missing) = missing_from_rest(&flag) {
            let why = format!("the file lacks its {missing}; {USE_PAYLOAD}");
            self.refused.insert(key.into(), why);
        }
        self.add_flag(key, flag);
    }
}

fn missing_from_rest(flag: &Value) -> Option<&'static str> {
    if !flag["fallthrough"].is_object() {
        return Some("targeting, which the REST API lists only with env=ENVIRONMENT&summary=0");
    }
    let rules = list(&flag["rules"]).chain([&flag["fallthrough"]]);
    for rollout in rules
        .map(|rule| &rule["rollout"])
        .filter(|one| one.is_object())
    {
        if rollout["experimentAllocation"].is_object() {
            return Some("experiment's assignment");
        }
        if !flag["salt"].is_string() {
            return Some("salt");
        }
    }
    None
}
