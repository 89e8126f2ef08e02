//! What a relay gets of the state: the compiled states of its environments, and what decides who may see them.
//!
//! A machine that is built from excerpts serves streams and evaluations as the whole one does. It has no policy, no secret and
//! nothing of another environment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::{
    EncodedState, EnvironmentKey, Patch, Setting, StateKey, StateKind, Token, TokenKind, Version,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::derived::selectors;
use super::{Machine, Object, Since};
use crate::model::command::{ClusterId, CompiledChange, Expected, Kind, ObjectId, Origin, Write};
use crate::storage::codec;

/// Begins a patch and the hash of its result, in place of a state. No state has this format.
const PATCH_FORMAT: u8 = 0xff;

/// What a relay has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExcerptBase {
    /// The cluster.
    pub cluster: ClusterId,
    /// The version.
    pub version: Version,
    /// A digest of the keys and versions of its settings, applications and tokens.
    objects: u64,
}

impl ExcerptBase {
    /// Whether both have the same settings, applications and tokens.
    pub fn has_objects_of(&self, other: &Self) -> bool {
        self.objects == other.objects
    }
}

/// Takes a relay to a version, from any version between its base and that one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Excerpt {
    /// What the relay has afterwards.
    pub result: ExcerptBase,
    level: u32,
    time_ms: u64,
    /// All settings, applications and tokens, unless the base has the same.
    objects: Option<Vec<(ObjectId, Version, Arc<str>)>>,
    /// The environments of which `states` has every state.
    whole: Vec<EnvironmentKey>,
    states: Vec<CompiledChange>,
    /// The tags, visibility and metadata of the flags in `states`.
    flags: BTreeMap<String, Arc<str>>,
}

impl Excerpt {
    /// Replaces large states with their edits since version `have`, where `source` knows those.
    pub fn pack(&mut self, source: &Machine, have: Version) {
        for change in self
            .states
            .iter_mut()
            .filter(|one| !self.whole.contains(&one.environment))
        {
            if let Some(state) = &mut change.state
                && let Some(here) = source.compiled(&change.environment)
                && let Some(patch) = here.patch_since(&change.key, have)
                && let Ok(packed) = codec::encode(PATCH_FORMAT, &(patch, xxh3_128(state)))
            {
                *state = packed;
            }
        }
    }

    /// Undoes [`Self::pack`] with what the relay had at that version. `None` if a patch does not fit.
    pub fn unpacked(mut self, base: &Machine) -> Option<Self> {
        for change in &mut self.states {
            if let Some(state) = change
                .state
                .as_mut()
                .filter(|bytes| bytes.first() == Some(&PATCH_FORMAT))
            {
                let (patch, hash): (Patch, u128) = codec::decode(PATCH_FORMAT, state).ok()?;
                let old = base.compiled(&change.environment)?.state(&change.key)?;
                *state = patch
                    .apply(old.encoded.bytes())
                    .filter(|new| xxh3_128(new) == hash)?
                    .into(); // I4
            }
        }
        Some(self)
    }

    /// The states that a relay at version `have` lacks, by when they changed. A client can bring a version that the relay
    /// skipped, and its delta must have only what changed after that.
    fn by_version(&self, have: Version) -> BTreeMap<Version, Vec<CompiledChange>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for change in &self.states {
            let bytes = change
                .state
                .clone()
                .filter(|_| !self.whole.contains(&change.environment));
            // A removal has no version of its own.
            let state =
                bytes.and_then(|bytes| EncodedState::from_bytes(&change.environment, bytes).ok());
            let changed_at = state.and_then(|state| state.changed_at());
            if changed_at.is_none_or(|changed_at| changed_at > have) {
                groups
                    .entry(changed_at.unwrap_or(self.result.version))
                    .or_default()
                    .push(change.clone());
            }
        }
        groups
    }
}

/// The fields of a token that decide what it may do.
const TOKEN_FIELDS: [&str; 9] = [
    "kind",
    "environments",
    "sha256",
    "name",
    "expires_at",
    "application",
    "rate_limit",
    "relay",
    "service",
];

impl Machine {
    /// The objects that a relay with this token gets, besides flags. Without a token it gets those of every environment.
    fn relayed_objects<'a>(
        &'a self,
        relay: Option<&'a Token>,
    ) -> impl Iterator<Item = (&'a ObjectId, &'a Arc<Object>)> {
        let covers = move |environment: &str| relay.is_none_or(|relay| relay.covers(environment));
        let is_served = move |token: &Arc<Token>| match token.kind {
            // With its own token, the relay knows that the cluster is closed.
            _ if token.is_relay() => relay.is_none_or(|relay| relay.id == token.id),
            TokenKind::Server | TokenKind::Browser => {
                token.environments().iter().any(|key| covers(key.as_str()))
            }
            TokenKind::Admin | TokenKind::Writer => false,
        };
        let kinds = [
            Kind::Environment,
            Kind::Application,
            Kind::Setting,
            Kind::Token,
        ];
        let all = kinds
            .into_iter()
            .flat_map(|kind| self.objects(kind, None, None));
        all.filter(move |(id, _)| match id.kind() {
            Kind::Environment => covers(id.key()),
            Kind::Setting => id.key() == Setting::Limits.as_str(),
            Kind::Token => self.token(id.key()).is_some_and(is_served),
            _ => true,
        })
    }

    /// What a relay with this token has at this version.
    pub fn excerpt_base(&self, relay: Option<&Token>) -> ExcerptBase {
        let mut digest = Xxh3::new();
        for (id, object) in self.relayed_objects(relay) {
            digest.update(format!("{id} {}\n", object.version).as_bytes());
        }
        ExcerptBase {
            cluster: self.cluster,
            version: self.version(),
            objects: digest.digest(),
        }
    }

    /// What a relay with this token lacks.
    pub fn excerpt(&self, relay: Option<&Token>, base: Option<ExcerptBase>) -> Excerpt {
        let base = base.filter(|base| base.cluster == self.cluster);
        let result = self.excerpt_base(relay);
        let objects = self
            .relayed_objects(relay)
            .map(|(id, object)| (id.clone(), object.version, reduced(id, &object.value)));
        let objects: Option<Vec<_>> = base
            .is_none_or(|base| base.objects != result.objects)
            .then(|| objects.collect());
        // The relay may have its flags from the previous release, which did not send their projects.
        let resends_flags = objects.is_some() && self.selects_by_project();
        let (mut whole, mut states, mut flags) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (environment, here) in self
            .environments
            .iter()
            .filter(|(key, _)| relay.is_none_or(|relay| relay.covers(key.as_str())))
        {
            if resends_flags {
                for key in here.states.keys() {
                    flags.extend(self.relayed_flag(key));
                }
            }
            let keys: Vec<StateKey> =
                match base.map_or(Since::Full, |base| self.since(environment, base.version)) {
                    Since::Nothing | Since::Ahead => continue,
                    Since::Changes(delta) => delta
                        .upserts
                        .iter()
                        .map(|state| state.state_key().clone())
                        .chain(delta.removals)
                        .collect(),
                    Since::Full => {
                        whole.push(environment.clone());
                        here.states.keys().cloned().collect()
                    }
                };
            for key in keys {
                let state = here.state(&key);
                if state.is_some() {
                    flags.extend(self.relayed_flag(&key));
                }
                states.push(CompiledChange {
                    environment: environment.clone(),
                    key,
                    state: state.map(|state| state.encoded.bytes().clone()),
                    uses: state.map_or(Vec::new(), |state| state.uses.to_vec()),
                });
            }
        }
        Excerpt {
            result,
            level: self.level,
            time_ms: self.time_ms,
            objects,
            whole,
            states,
            flags,
        }
    }

    fn selects_by_project(&self) -> bool {
        let mut applications = self.objects(Kind::Application, None, None);
        applications.any(|(_, object)| object.value.contains("projects"))
    }

    /// The key of a flag, and what a relay needs of its definition. `None` for a segment.
    fn relayed_flag(&self, key: &StateKey) -> Option<(String, Arc<str>)> {
        if key.kind() != StateKind::Flag {
            return None;
        }
        let flag = key.key();
        let object = self.object(&ObjectId::flag(flag))?;
        let mut value = json!({
            "tags": selectors(Some(&object.value)),
            "server_only": self.is_server_only(flag),
        });
        if let Some(metadata) = self.metadata(flag) {
            value["metadata"] = json!(metadata);
        }
        Some((flag.to_owned(), value.to_string().into()))
    }

    /// The machine of a relay after an excerpt; `None` if the result is not what the excerpt says.
    pub fn with_excerpt(&self, excerpt: &Excerpt) -> Option<Self> {
        let (mut next, version) = (self.clone(), excerpt.result.version);
        (next.cluster, next.version_base, next.time_ms) =
            (excerpt.result.cluster, version.get(), excerpt.time_ms);
        next.raise(excerpt.level);
        let mut suspects = BTreeSet::new();
        if let Some(objects) = &excerpt.objects {
            let kept = BTreeSet::from_iter(objects.iter().map(|(id, ..)| id));
            for (id, _) in self
                .relayed_objects(None)
                .filter(|(id, _)| !kept.contains(id))
            {
                let states = self
                    .environments
                    .iter()
                    .filter(|(key, _)| id.kind() == Kind::Environment && key.as_str() == id.key());
                suspects.extend(states.flat_map(|(_, here)| here.states.keys()));
                next.put_relayed(id, version, None);
            }
            for (id, version, value) in objects {
                if self
                    .object(id)
                    .is_none_or(|object| (object.version, &object.value) != (*version, value))
                {
                    next.put_relayed(id, *version, Some(value));
                }
            }
        }
        let mut removals = Vec::new();
        for environment in &excerpt.whole {
            for key in self
                .compiled(environment)
                .into_iter()
                .flat_map(|here| here.states.keys())
            {
                suspects.insert(key);
                removals.push(CompiledChange {
                    environment: environment.clone(),
                    key: key.clone(),
                    state: None,
                    uses: Vec::new(),
                });
            }
        }
        next.put_compiled(version, &removals);
        for (changed_at, states) in excerpt.by_version(self.version()) {
            next.put_compiled(changed_at, &states);
            for CompiledChange {
                environment, key, ..
            } in &states
            {
                if let Some(here) = next.environments.get_mut(environment) {
                    here.note_skipped(key, self.version(), version);
                }
            }
        }
        for (key, value) in &excerpt.flags {
            next.put_relayed(&ObjectId::flag(key.as_str()), version, Some(value));
        }
        suspects.extend(
            excerpt
                .states
                .iter()
                .filter(|one| one.state.is_none())
                .map(|one| &one.key),
        );
        for key in suspects
            .into_iter()
            .filter(|key| key.kind() == StateKind::Flag)
        {
            if next
                .environments
                .values()
                .all(|here| here.state(key).is_none())
            {
                next.put_relayed(&ObjectId::flag(key.key()), version, None);
            }
        }
        for environment in Vec::from_iter(next.environments.keys().cloned()) {
            let here = next.environments.get_mut(&environment)?;

            if excerpt.whole.contains(&environment) {
                (here.floor, here.changed_at) = (version, version);
                here.recent.clear();
            }
        }
        // An environment that is new here needs all of its states, which the excerpt for another token may lack.
        let is_complete = next
            .environments()
            .all(|key| self.compiled(key).is_some() || excerpt.whole.contains(key));
        (is_complete && next.excerpt_base(None) == excerpt.result).then_some(next)
    }

    fn put_relayed(&mut self, id: &ObjectId, version: Version, value: Option<&Arc<str>>) {
        let write = Write {
            object: id.clone(),
            value: value.cloned(),
            expected: Expected::Any,
        };
        self.put_object(version, &Origin::new("", None), &write);
    }
}

/// A token or an application without its description.
fn reduced(id: &ObjectId, value: &Arc<str>) -> Arc<str> {
    match id.kind() {
        Kind::Token => {}
        Kind::Application => return json!({"tags": selectors(Some(value))}).to_string().into(),
        _ => return value.clone(),
    }
    // It was validated as an object. An empty one allows nothing.
    let mut fields: Map<String, Value> = serde_json::from_str(value).unwrap_or_default();
    fields.retain(|name, _| TOKEN_FIELDS.contains(&name.as_str()));
    Value::Object(fields).to_string().into()
}
