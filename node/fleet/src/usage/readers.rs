//! Who still reads the flags that a write removes.
//!
//! Usage is outside Raft, so the planner cannot check this. Requests and scheduled changes are checked just before they go to
//! the leader. A disable never is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_editing::caller::Caller;
use pennon_editing::present::words::counted;
use pennon_editing::removals::{Cause, Removal};
use pennon_evaluator::{EnvironmentKey, Token, TokenKind};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;

use super::{Gathered, Selection, Usage, describe_readers, minute};
use crate::protocol::sessions::{Credential, Profile};
use crate::roster::{Census, ClientState, Roster};
use crate::usage_ledger::{DAY_MS, Step, Total};

/// Only a read within this time causes a refusal.
const PROTECTED_MS: u64 = DAY_MS;
/// A review is no place to wait for a member that does not answer.
const GATHER_MAX: Duration = Duration::from_secs(1);

/// What the usage says about some removals.
#[derive(Debug, Default)]
pub struct Readers {
    /// Those that take a flag from a service, each with a sentence that names it.
    pub in_use: Vec<(Removal, String)>,
    /// About older reads, and about readers that no count shows.
    pub warnings: Vec<String>,
}

/// Asks the members who reads the flags.
pub async fn find(
    removals: Vec<Removal>,
    usage: &Usage,
    roster: &Roster,
    view: &Machine,
    caller: &Caller,
) -> Readers {
    let mut readers = Readers::default();
    if removals.is_empty() {
        return readers;
    }
    let mut by_environment = BTreeMap::<_, Vec<_>>::new();
    for removal in removals {
        let own = by_environment.entry(removal.environment.clone());
        own.or_default().push(removal);
    }
    let now_ms = usage.context.time_ms();
    let from_ms = now_ms.saturating_sub(Step::Hour.retention_ms());
    let gathered = by_environment
        .keys()
        .map(|environment| usage.gather(environment, Selection::since(from_ms), GATHER_MAX));
    let (gathered, census) = tokio::join!(join_all(gathered), roster.read());
    for ((environment, removals), gathered) in by_environment.into_iter().zip(gathered) {
        let gathered = gathered.with_roster(&census, &environment);
        let evidence = Evidence {
            used: gathered.with_prerequisites(view, &environment),
            gathered: &gathered,
            census: &census,
            view,
            since_ms: now_ms.saturating_sub(PROTECTED_MS),
        };
        let is_visible = caller.may_see(&ObjectId::environment_object(environment.shared())); // I12
        let mut warnings = Vec::new();
        // Only an environment that is deleted or is a preview loses many flags that nothing protects.
        let is_whole = removals.iter().all(|one| !one.is_protected);
        let mut bulk_reads = gathered.bulk_reads(view, &environment);
        bulk_reads.retain(|read| removals.iter().any(|one| read.flags.contains(&one.flag)));
        for removal in removals {
            let Some(read) = evidence.last_read(&removal) else {
                continue;
            };
            let flag = &removal.flag;
            let who = match is_visible {
                true => read.who,
                false => "in an environment that this token does not cover".into(),
            };
            let fallbacks = read.fallbacks.filter(|_| is_visible);
            let fallbacks = fallbacks.map_or(String::new(), |text| format!(": {text}"));
            let sentence = format!("{flag} was read {who}");
            if removal.is_protected && read.is_recent {
                let sentence =
                    format!("{sentence}, and {}{fallbacks}", consequence(&removal.cause));
                readers.in_use.push((removal, sentence));
            } else {
                warnings.push(sentence + &fallbacks);
            }
        }
        if is_whole && warnings.len() > 1 {
            let others = counted(warnings.drain(1..).len(), "more flag");
            warnings[0] += &format!(", and so were {others}");
        }
        let doubts = gathered.unreachable().chain(gathered.blind_spots());
        let doubts = doubts.chain(bulk_reads.into_iter().map(|read| read.doubt));
        warnings.extend(doubts.map(|why| format!("{environment} may have other readers: {why}")));
        if is_visible {
            readers.warnings.extend(warnings);
        }
    }
    readers
}

fn consequence(cause: &Cause) -> String {
    match cause {
        Cause::Deletion => "this deletes it there".into(),
        Cause::Archive => "this archives it".into(),
        Cause::ChangeOfType => "this changes its type".into(),
        Cause::LeavesApplication { key, .. } => format!("this takes it out of application {key}"),
    }
}

/// The usage of one environment.
struct Evidence<'a> {
    gathered: &'a Gathered,
    /// By flag: its last use, and the flag that was read for it.
    used: BTreeMap<String, (u64, &'a str)>,
    census: &'a Census,
    view: &'a Machine,
    since_ms: u64,
}

struct LastRead {
    /// `in production by shop (last at …)`.
    who: String,
    /// Whether a service got a value within the protected time.
    is_recent: bool,
    /// What those services get instead, if their defaults are known.
    fallbacks: Option<String>,
}

impl Evidence<'_> {
    fn last_read(&self, removal: &Removal) -> Option<LastRead> {
        let Removal {
            environment, flag, ..
        } = removal;
        let (last_ms, read) = match removal.cause {
            Cause::Deletion | Cause::Archive => *self.used.get(flag)?,
            // A dependent keeps its prerequisite, whatever that one's type and tags are.
            _ => (*self.gathered.used.flags.get(flag)?, flag.as_str()),
        };
        if last_ms < self.gathered.from_ms {
            return None;
        }
        let place = match read == flag {
            true => format!("in {environment}"),
            false => format!("as a prerequisite of {read} in {environment}"),
        };
        let mut readers = self.gathered.summary.readers(read);
        if let Cause::LeavesApplication {
            key,
            stays_in_snapshots,
        } = &removal.cause
        {
            let services = self.services_of(environment, key, *stays_in_snapshots);
            readers.retain(|service, _| services.contains(*service));
        } else if readers.is_empty() {
            let at = minute(last_ms);
            return Some(LastRead {
                who: format!("{place} by a client that does not report counts (last at {at})"),
                is_recent: last_ms > self.since_ms,
                fallbacks: None,
            });
        }
        if readers.is_empty() {
            return None;
        }
        // Readers that get only errors have nothing to lose, and a new type may be their repair.
        let is_repair = removal.cause == Cause::ChangeOfType
            && self.gathered.is_misread_by_all(flag, self.since_ms);
        let is_recent = |service: &str| self.gathered.has_found(service, read, self.since_ms);
        let recent = readers
            .iter()
            .filter(|(service, _)| !is_repair && is_recent(service));
        let recent: BTreeMap<&str, Total> = recent.map(|(name, total)| (*name, *total)).collect();
        let named = if recent.is_empty() { &readers } else { &recent };
        // The readers of a dependent flag do not fall back to a default of their own.
        let direct = named.keys().copied().filter(|_| read == flag);
        let summary = &self.gathered.summary;
        Some(LastRead {
            fallbacks: summary.fallbacks(self.view, environment, flag, direct),
            who: format!("{place} by {}", describe_readers(named)),
            is_recent: !recent.is_empty(),
        })
    }

    /// The services that get only the flags of an application. With `only_remote`, those that have a node evaluate.
    fn services_of(
        &self,
        environment: &EnvironmentKey,
        application: &str,
        only_remote: bool,
    ) -> BTreeSet<String> {
        let is_restricted = |token: &Token| {
            token.covers(environment.as_str())
                && token
                    .application()
                    .is_some_and(|key| key.as_str() == application)
        };
        let clients = self.census.clients().filter(|client| {
            let token = client.profile().credential.token_id();
            let token = token.and_then(|id| self.view.token(id));
            client.environment() == environment
                && (client.has_asked_for(application)
                    || token.is_some_and(|token| is_restricted(token)))
                && (!only_remote || client.state == ClientState::Remote)
        });
        let mut services = BTreeSet::from_iter(clients.map(|client| client.service().into_owned()));
        // The roster may have forgotten a client whose reads are still counted.
        let tokens = self.view.tokens().filter(|token| is_restricted(token));
        let tokens = tokens.filter(|token| !only_remote || token.kind == TokenKind::Browser);
        services.extend(tokens.map(|token| service_of(token)));
        services
    }
}

/// What the pages of an environment get once a flag is hidden from them, if their defaults are known.
pub async fn page_fallbacks(
    usage: &Usage,
    view: &Machine,
    environment: &EnvironmentKey,
    flag: &str,
) -> Option<String> {
    let pages = browser_services(view, environment);
    if pages.is_empty() {
        return None;
    }
    let selection = Selection {
        flags: Some([flag.to_owned()].into()),
        ..Selection::since(usage.context.time_ms().saturating_sub(PROTECTED_MS))
    };
    let summary = usage
        .gather(environment, selection, GATHER_MAX)
        .await
        .summary;
    let readers = summary.readers(flag).into_keys();
    let readers = readers.filter(|service| pages.contains(*service));
    summary.fallbacks(view, environment, flag, readers)
}

/// The services under which the reads of pages are counted.
pub fn browser_services(view: &Machine, environment: &EnvironmentKey) -> BTreeSet<String> {
    let tokens = view.tokens();
    let tokens =
        tokens.filter(|one| one.kind == TokenKind::Browser && one.covers(environment.as_str()));
    tokens.map(|token| service_of(token)).collect()
}

/// The service of a client that has this token, and does not name one itself.
fn service_of(token: &Token) -> String {
    let profile = Profile {
        credential: Credential::Token {
            id: token.id.to_string(),
            name: token.name().map(Into::into),
        },
        service: token.service().map(Into::into),
        ..Profile::default()
    };
    profile.service_name().into_owned()
}
