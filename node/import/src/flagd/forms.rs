//! Finds flagd's flag definitions in a file: on their own, or in Kubernetes resources.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde_json::Value;

use crate::dropped::named;
use crate::{ReadError, Translation, fields, file, list};

pub(crate) const EXPECTED: &str =
    "a flag definition file, or FeatureFlag resources of the OpenFeature operator";

/// The content of one flag definition file.
pub(super) struct Definition<'a> {
    pub(super) content: Cow<'a, Value>,
    /// The metadata of the Kubernetes resource that holds it, or null.
    resource: &'a Value,
}

pub(super) struct Flag<'a> {
    pub(super) key: &'a str,
    pub(super) value: &'a Value,
    /// Its flag set, or else the name of its resource.
    pub(super) set: Option<&'a str>,
    /// The names by which a user can select it.
    pub(super) selectors: Vec<String>,
}

fn is_definition(document: &Value) -> bool {
    let is_flag = |flag: &Value| flag.get("variants").is_some();
    match &document["flags"] {
        Value::Object(flags) => flags.is_empty() || flags.values().any(is_flag),
        Value::Array(flags) => flags.is_empty() || flags.iter().any(is_flag),
        _ => false,
    }
}

fn is_resource(document: &Value) -> bool {
    document["apiVersion"].is_string() && document["kind"].is_string()
}

pub(crate) fn is_form(document: &Value) -> bool {
    is_definition(document) || is_resource(document)
}

pub(super) fn read<'a>(
    documents: &'a [Value],
    out: &mut Translation,
) -> Result<Vec<Definition<'a>>, ReadError> {
    let mut definitions = Vec::new();
    let mut skipped = BTreeSet::new();
    // `kubectl get` wraps its resources in a list.
    let unwrapped = documents
        .iter()
        .flat_map(|document| match document["items"].as_array() {
            Some(items) if is_resource(document) => items.as_slice(),
            _ => std::slice::from_ref(document),
        });
    for document in unwrapped {
        if is_definition(document) {
            definitions.push(Definition {
                content: Cow::Borrowed(document),
                resource: &Value::Null,
            });
            continue;
        }
        let kind = document["kind"]
            .as_str()
            .ok_or_else(|| ReadError::unsupported(EXPECTED))?;
        let resource = &document["metadata"];
        let name = format!("{kind}/{}", resource["name"].as_str().unwrap_or_default());
        let contents =
            contents(kind, document).map_err(|why| ReadError::Form(format!("{name}: {why}")))?;
        if contents.is_empty() {
            skipped.insert(name);
        }
        definitions.extend(
            contents
                .into_iter()
                .map(|content| Definition { content, resource }),
        );
    }
    if definitions.is_empty() {
        return Err(ReadError::unsupported(EXPECTED));
    }
    if !skipped.is_empty() {
        out.notes.insert(format!(
            "skipped resources without flags: {}",
            named(&skipped)
        ));
    }
    Ok(definitions)
}

/// The flag definitions in a resource.
fn contents<'a>(kind: &str, resource: &'a Value) -> Result<Vec<Cow<'a, Value>>, ReadError> {
    let specs = match kind {
        "FeatureFlag" => vec![&resource["spec"]["flagSpec"]],
        // Its predecessor, whose first version holds JSON in a string.
        "FeatureFlagConfiguration" => vec![&resource["spec"]["featureFlagSpec"]],
        "ConfigMap" => fields(&resource["data"])
            .map(|(_, text)| text)
            .filter(|text| {
                text.as_str()
                    .is_some_and(|text| text.contains("defaultVariant"))
            })
            .collect(),
        _ => Vec::new(),
    };
    let mut contents = Vec::new();
    for spec in specs {
        match spec.as_str() {
            Some(text) => contents.extend(file::embedded(text)?.into_iter().map(Cow::Owned)),
            None => contents.push(Cow::Borrowed(spec)),
        }
    }
    match contents.iter().all(|content| is_definition(content)) {
        true => Ok(contents),
        false => Err(ReadError::unsupported("flag definitions")),
    }
}

impl Definition<'_> {
    pub(super) fn flags(&self) -> Result<Vec<Flag<'_>>, ReadError> {
        let flags = &self.content["flags"];
        let mut all: Vec<_> = fields(flags)
            .map(|(key, value)| self.flag(key, value))
            .collect();
        for value in list(flags) {
            let key = value["key"].as_str();
            let key = key.ok_or_else(|| ReadError::Form("a flag in the list has no key".into()))?;
            all.push(self.flag(key, value));
        }
        Ok(all)
    }

    fn flag<'a>(&'a self, key: &'a str, value: &'a Value) -> Flag<'a> {
        let set = [value, &self.content]
            .into_iter()
            .find_map(|one| one["metadata"]["flagSetId"].as_str());
        let name = self.resource["name"].as_str();
        let namespace = self.resource["namespace"].as_str();
        // Longer ones are not valid, and would be copied for every flag.
        let [set, name, namespace] =
            [set, name, namespace].map(|one| one.filter(|one| one.len() <= 256));
        let qualified = namespace
            .zip(name)
            .map(|(namespace, name)| format!("{namespace}/{name}"));
        let selectors = [set, name, namespace]
            .into_iter()
            .flatten()
            .map(String::from);
        Flag {
            key,
            value,
            set: set.or(name),
            selectors: selectors.chain(qualified).collect(),
        }
    }
}
