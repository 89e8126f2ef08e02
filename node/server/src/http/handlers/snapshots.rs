//! ConfigSnapshots over plain HTTP: for clients that poll, and for caches in front of a node.
//!
//! What must hold: what a caller already has is never answered with something older (I6): the node
//! waits for that version, or refuses so that the caller asks another node. A snapshot under its
//! version never changes, so caches may keep it for ever. Every answer names its cluster, because a
//! version alone means nothing beside another cluster's; and who polls is known to receipts, because
//! it may act on what it got for as long as a stream's client (I5).

use std::collections::BTreeSet;

use http::StatusCode;
use http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, HeaderValue, VARY};
use pennon_client::api;
use pennon_cluster::auth::Caller;
use pennon_evaluator::wire::{
    HEADER_CLUSTER, HEADER_ENCODINGS, HEADER_STALENESS_BOUND_MS, HEADER_USAGE,
};
use pennon_evaluator::{ConfigSnapshot, StateKey, Version};
use pennon_fleet::streams::json::{Base, JsonEncodings};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Since;
use serde_json::{Value, json};

use super::clients::{self, Reports};
use super::stream;
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::gzip;
use crate::http::framework::parse::Tags;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency, EnvironmentRead};

/// The newest snapshot; with `?since=V` what takes the caller from there to it.
pub(crate) async fn newest(call: Call) -> Result<Answer, Problem> {
    let client = stream::client(&call)?;
    let plane = call.plane()?;
    let (since, tags) = match (call.version("since")?, call.tags()?) {
        _ if stream::is_foreign(&call, plane) => (None, Tags::Of(Vec::new())),
        have => have,
    };
    let have = match &tags {
        Tags::Of(versions) => since.max(versions.iter().max().copied()),
        Tags::Any => since,
    };
    if let Some(have) = have {
        stream::reach(&call, have, call.wait()?).await?;
    }
    let receipts = plane.hub.receipts();
    let mut read = read::environment(&call, Consistency::Bounded, have).await?; // I6
    let reports = Reports::agreed(&call)?;
    // A tool that evaluates nothing does not count in receipts.
    let client = client.filter(|_| reports != Reports::NoEvaluations);
    let is_on_demand = clients::is_on_demand(&call);
    if reports != Reports::NoEvaluations {
        loop {
            let bound = read.environment.staleness_bound();
            let least = match is_on_demand {
                true => receipts.polled_on_demand(&read.key, bound, plane.now()),
                false => receipts.polled(&read.key, client.as_ref(), since, bound, plane.now()), // I5
            };
            if read.decided.version >= least {
                break;
            }
            // What was read has been said of meanwhile.
            read = read::environment(&call, Consistency::Bounded, have.max(Some(least))).await?;
        }
    }
    if let Some(client) = &client {
        stream::note_needs_upgrade(&call, client)?;
    }
    let (decided, version) = (read.decided, read.decided.version);
    let part = Part::of(&call, &read).await?;
    let encodings = stream::json_encodings(&call)?;
    let bound = read.environment.staleness_bound().as_millis();
    let profile = clients::profile(&call, reports);
    if reports.may_hide_reads() && (client.is_some() || have.is_some()) {
        let name = clients::described(client.as_ref(), &profile);
        plane.usage.note_unreported(&read.key, name);
    }
    if let Some(client) = client {
        let key = (read.key.clone(), client);
        plane
            .sessions
            .note_poll(key.clone(), since.unwrap_or(Version::ZERO), profile);
        plane
            .sessions
            .note_application(key.clone(), call.param("app"));
        if stream::refuses_cluster(&call, version)? {
            plane.sessions.note_foreign(key);
        }
    } else if is_on_demand {
        let key = plane.sessions.note_service(&read.key, profile, true);
        plane.sessions.note_application(key, call.param("app"));
    }
    let finished = |answer: Answer| {
        let answer = match reports {
            Reports::Nothing => answer,
            _ => answer.named(HEADER_USAGE, reports.number()),
        };
        let answer = answer.etag(version).named(HEADER_CLUSTER, plane.cluster());
        negotiated(answer.named(HEADER_STALENESS_BOUND_MS, bound), encodings)
    };
    // The version does not tell which visibility the caller has.
    let wants_visibility = stream::reads(&call, "visibility")?;
    if !wants_visibility && part.unchanged(&read, &tags) {
        return Ok(finished(
            Answer::empty(StatusCode::NOT_MODIFIED).decided(decided),
        ));
    }
    Ok(finished(
        rendered(&call, decided, move || {
            part.body(&read, since, encodings, wants_visibility)
        })
        .await?,
    ))
}

/// Names the encodings of the body, and the request headers that it depends on.
fn negotiated(answer: Answer, encodings: JsonEncodings) -> Answer {
    stream::with_encodings(answer, encodings).named(
        VARY.as_str(),
        format_args!("{HEADER_ENCODINGS}, {ACCEPT_ENCODING}"),
    )
}

/// Renders a body on a blocking thread, and compresses it if the caller accepts gzip.
pub(super) async fn rendered(
    call: &Call,
    decided: Decided,
    render: impl FnOnce() -> Result<String, String> + Send + 'static,
) -> Result<Answer, Problem> {
    let compresses = gzip::is_accepted(call.headers());
    let answer = call.plane()?.compute(move || {
        let text = render()?;
        Ok(
            match compresses
                .then(|| gzip::compress(text.as_bytes()))
                .flatten()
            {
                Some(body) => Answer::json(decided, body)
                    .header(CONTENT_ENCODING, HeaderValue::from_static("gzip")),
                None => Answer::json(decided, text),
            },
        )
    });
    answer
        .await
        .flatten()
        .map_err(|why| Problem::internal(&why))
}

/// What is asked for of an environment.
enum Part {
    Whole,
    /// What an application needs, and the version of the application itself.
    Application(BTreeSet<StateKey>, Version),
}

impl Part {
    /// Reads `?app=`.
    async fn of(call: &Call, read: &EnvironmentRead) -> Result<Self, Problem> {
        let Some(application) = call.param("app").or(call.caller.application()) else {
            return Ok(Self::Whole);
        };
        read::application(call.plane()?, application, call.wait()?).await?;
        let object = ObjectId::application(application);
        let found = read.view.object(&object).map(|object| object.version);
        let members = read.view.members(&read.key, application);
        match found.zip(members) {
            Some((version, members)) => Ok(Self::Application(members, version)),
            None => Err(Problem::missing(&object).decided(read.decided)),
        }
    }

    fn members(&self) -> Option<&BTreeSet<StateKey>> {
        match self {
            Self::Whole => None,
            Self::Application(keys, _) => Some(keys),
        }
    }

    /// The version at which something of it may have changed last.
    fn changed_at(&self, read: &EnvironmentRead) -> Version {
        let compiled = read.view.compiled(&read.key);
        let here = compiled.map_or(read.decided.version, |compiled| compiled.changed_at());
        match self {
            Self::Whole => here,
            Self::Application(_, version) => here.max(*version),
        }
    }

    /// Whether nothing has changed since a version that the caller has.
    fn unchanged(&self, read: &EnvironmentRead, tags: &Tags) -> bool {
        match tags {
            Tags::Any => true,
            Tags::Of(versions) => versions.iter().any(|have| *have >= self.changed_at(read)),
        }
    }

    fn snapshot(&self, read: &EnvironmentRead) -> Option<ConfigSnapshot> {
        match self {
            Self::Whole => read.view.config_snapshot(&read.key),
            Self::Application(keys, _) => read.view.snapshot_of(&read.key, keys),
        }
    }

    /// How the caller stands to it. What an application had earlier is not known here: it is given
    /// as a whole when something changed.
    fn since(&self, read: &EnvironmentRead, have: Version) -> Since {
        match self {
            Self::Whole => read.view.since(&read.key, have),
            _ if have > read.view.version() => Since::Ahead,
            _ if have >= self.changed_at(read) => Since::Nothing,
            _ => Since::Full,
        }
    }

    fn body(
        &self,
        read: &EnvironmentRead,
        since: Option<Version>,
        encodings: JsonEncodings,
        wants_visibility: bool,
    ) -> Result<String, String> {
        let with_visibility = |mut head: Value| {
            if wants_visibility {
                head["visibility"] = json!(read.view.visibility(&read.key, self.members()));
            }
            head
        };
        let whole = |head: Value| {
            let whole = self.snapshot(read);
            let whole = whole.ok_or("the environment has no snapshot")?;
            let text = encodings.encoder().snapshot(head, &whole);
            text.map_err(|why| why.to_string())
        };
        let Some(since) = since else {
            return whole(with_visibility(json!({})));
        };
        let head = |intent: &str| {
            with_visibility(json!(build!(api::SnapshotHead {
                intent: intent.into(),
                environment: read.key.to_string(),
                version: read.view.version()
            })))
        };
        match self.since(read, since) {
            Since::Nothing => {
                let digest = match (self, read.view.compiled(&read.key)) {
                    (Self::Whole, Some(here)) => Some(here.digest()),
                    _ => self.snapshot(read).map(|whole| whole.digest()),
                };
                let mut body = head("none");
                body["digest"] = json!(digest.unwrap_or_default());
                Ok(body.to_string())
            }
            Since::Changes(delta) => {
                let base = Base {
                    view: &read.view,
                    environment: &read.key,
                    version: since,
                    has: &|_| true,
                };
                let text = encodings.for_delta(&base, |json| json.delta(head("changes"), &delta));
                text.map_err(|why| why.to_string())
            }
            Since::Full | Since::Ahead => whole(head("full")),
        }
    }
}

/// The snapshot at one version, as long as this node can give it: from the environment's last
/// change on.
pub(crate) async fn at(call: Call) -> Result<Answer, Problem> {
    let text = call.segment("version").unwrap_or_default();
    let wanted: Version = text
        .parse()
        .map_err(|why| Problem::parameter("version", format!("{text:?}: {why}")))?;
    // Only the version counts here, not how new it is.
    let read = read::environment(&call, Consistency::Stale, Some(wanted)).await?;
    let part = Part::of(&call, &read).await?;
    let encodings = stream::json_encodings(&call)?;
    let oldest = part.changed_at(&read);
    if wanted < oldest {
        let newest = read.decided.version;
        let detail = format!(
            "this node serves versions {oldest} to {newest} of this environment, not {wanted}; get the latest \
             (…/snapshot) or a delta (…/snapshot?since={wanted})"
        );
        let available = Some(build!(api::VersionRange {
            from: oldest,
            to: newest
        }));
        return Err(Problem::new(Slug::NotFound, detail)
            .with(build!(api::NotFoundProblem { available }))
            .decided(read.decided));
    }
    let decided = Decided {
        version: wanted,
        ..read.decided
    };
    let cluster = call.plane()?.cluster();
    let public = matches!(call.caller, Caller::Anybody);
    let finished = |answer: Answer| {
        immutable(
            negotiated(answer.named(HEADER_CLUSTER, cluster), encodings),
            wanted,
            public,
        )
    };
    if call.tags()?.include(wanted) {
        return Ok(finished(
            Answer::empty(StatusCode::NOT_MODIFIED).decided(decided),
        ));
    }
    let render = move || {
        let states = part
            .snapshot(&read)
            .map(|whole| whole.states().to_vec())
            .unwrap_or_default();
        // Nothing has changed here since `wanted`, so these are its states.
        let at =
            ConfigSnapshot::new(read.key.clone(), wanted, states).map_err(|why| why.to_string())?;
        encodings
            .encoder()
            .snapshot(json!({}), &at)
            .map_err(|why| why.to_string())
    };
    Ok(finished(rendered(&call, decided, render).await?))
}

/// `public`: a cache may give it to anybody.
fn immutable(answer: Answer, version: Version, public: bool) -> Answer {
    let keep = match public {
        true => "public, max-age=31536000, immutable",
        false => "private, max-age=31536000, immutable", // I12
    };
    let keep = HeaderValue::from_static(keep);
    answer.header(CACHE_CONTROL, keep).etag(version)
}
