//! The cluster as this node sees it: who is in it and how they are. Asked of every member at the
//! time of the request; a member that does not answer has `null` where it would say something.

use std::time::Duration;

use pennon_client::api;
use pennon_cluster::cluster::membership::{MembershipError, refusal};
use pennon_cluster::cluster::status::MemberView;
use pennon_evaluator::{Code, Digest, Version};
use pennon_raft_store::raft::{MemberChange, MemberStatus};

use super::preview;
use crate::core::Core;
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::route::{TIMEOUT_DEFAULT, TIMEOUT_MAX};

/// Longest wait for a member's answer.
const MEMBERS_WAIT_MAX: Duration = Duration::from_secs(1);

/// Who is in the cluster.
pub(crate) async fn get(call: Call) -> Result<Answer, Problem> {
    let core = call.core()?;
    let fresh_at = core.fresh_at();
    let cluster = core.cluster_view(MEMBERS_WAIT_MAX).await;
    let said = cluster
        .members
        .iter()
        .filter_map(|member| member.said.as_ref());
    let newest = said
        .map(|said| said.version)
        .max()
        .unwrap_or(cluster.version);
    let members = cluster
        .members
        .iter()
        .map(|member| shown(member, newest))
        .collect();
    let body = api::Cluster {
        cluster_id: cluster.cluster.to_string(),
        leader: cluster.leader,
        term: cluster.term,
        version: cluster.version,
        feature_level: cluster.level,
        failure_tolerance: cluster.failure_tolerance,
        verdict: cluster.verdict,
        changing: cluster.is_changing,
        members,
    };
    Ok(Answer::json(
        Decided::at(cluster.version, fresh_at),
        json::text(&body),
    ))
}

/// Gives a learner a vote.
pub(crate) async fn promote(call: Call) -> Result<Answer, Problem> {
    change(&call, MemberChange::Promote).await
}

/// Takes the vote of a member; it stays as a learner.
pub(crate) async fn demote(call: Call) -> Result<Answer, Problem> {
    change(&call, MemberChange::Demote).await
}

/// Takes a member out of the cluster.
pub(crate) async fn remove(call: Call) -> Result<Answer, Problem> {
    change(&call, MemberChange::Remove).await
}

/// Has another voter lead.
pub(crate) async fn transfer_leader(call: Call) -> Result<Answer, Problem> {
    let within = call.time_limit("timeout", TIMEOUT_DEFAULT, TIMEOUT_MAX)?;
    let core = call.core()?;
    let to = call.param("to").map(|to| member_of(core, to)).transpose()?;
    if call.is_dry_run() {
        return dry_run(core, to, &MemberChange::Lead);
    }
    let leader = core.transfer_leader(to, within).await;
    let leader = leader.map_err(|why| refused(&why))?;
    let body = api::MemberChanged {
        id: leader.id,
        name: leader.member.name,
        role: "leader".into(),
    };
    let decided = Decided::at(core.view().version(), core.fresh_at());
    Ok(Answer::json(decided, json::text(&body)))
}

async fn change(call: &Call, change: MemberChange) -> Result<Answer, Problem> {
    let within = call.time_limit("timeout", TIMEOUT_DEFAULT, TIMEOUT_MAX)?;
    let core = call.core()?;
    let member = member_of(core, call.segment("member").unwrap_or_default())?;
    let origin = super::write::origin(call)?;
    if call.is_dry_run() {
        return dry_run(core, Some(member), &change);
    }
    let changed = core.change_member(member.id, change.clone(), within).await;
    changed.map_err(|why| refused(&why))?;
    core.audit_member((member.id, &member.member.name), &change, origin)
        .await;
    let role = match change {
        MemberChange::Promote | MemberChange::Lead => "voter",
        MemberChange::Demote | MemberChange::AddLearner(_) => "learner",
        MemberChange::Remove => "removed",
    };
    let body = api::MemberChanged {
        id: member.id,
        name: member.member.name,
        role: role.into(),
    };
    let decided = Decided::at(core.view().version(), core.fresh_at());
    Ok(Answer::json(decided, json::text(&body)))
}

/// Checks a change against the members as this node knows them. A new leader need not be named.
fn dry_run(
    core: &Core,
    member: Option<MemberStatus>,
    change: &MemberChange,
) -> Result<Answer, Problem> {
    let mut status = core.status();
    // Only the leader knows how far a learner lags.
    status.last_log = status
        .last_log
        .filter(|_| status.leader == Some(status.node));
    let voters = status.members.iter().filter(|one| one.vote.counts());
    let voters = voters.count();
    let why_not = match &member {
        Some(member) => refusal(&status, member.id, change),
        None => (voters < 2).then(|| "there is no other voter".into()),
    };
    if let Some(why) = why_not {
        return Err(refused(&MembershipError::Refused(why)));
    }
    let name = member
        .as_ref()
        .map_or("another voter", |one| &one.member.name);
    let others = voters - usize::from(member.as_ref().is_some_and(|one| one.vote.counts()));
    let (outcome, after) = match change {
        MemberChange::Lead => ("become the leader", voters),
        MemberChange::Promote => ("become a voter", others + 1),
        MemberChange::Demote | MemberChange::AddLearner(_) => ("become a learner", others),
        MemberChange::Remove => ("be removed", others),
    };
    let unchecked =
        "a dry run does not check which members are reachable; see pennon cluster status";
    let body = build!(api::Preview {
        summary: Some(format!(
            "{name} would {outcome}; voters: {voters} -> {after}"
        )),
        warnings: vec![Code::Note.warning(unchecked.into())]
    });
    let decided = Decided::at(core.view().version(), core.fresh_at());
    Ok(preview::of_dry_run(decided, &body))
}

/// The member of a name or id.
fn member_of(core: &Core, text: &str) -> Result<MemberStatus, Problem> {
    let members = core.status().members;
    let by_name = members.iter().find(|member| member.member.name == text);
    let id = text.parse().ok();
    let by_id = members.iter().find(|member| Some(member.id) == id);
    by_name.or(by_id).cloned().ok_or_else(|| {
        let names = members.iter().map(|one| one.member.name.as_str());
        let mut names: Vec<&str> = names.collect();
        names.sort_unstable();
        let detail = format!("unknown member {text:?}; members: {}", names.join(", "));
        Problem::new(Slug::NotFound, detail)
    })
}

fn refused(why: &MembershipError) -> Problem {
    let slug = match why {
        MembershipError::Refused(_) => Slug::MembershipRefused,
        MembershipError::NoLeader => Slug::NoQuorum,
        MembershipError::Unknown(_) => Slug::OutcomeUnknown,
    };
    Problem::new(slug, why.to_string())
}

fn shown(member: &MemberView, newest: Version) -> api::Member {
    let said = member.said.as_ref();
    api::Member {
        id: member.id,
        name: member.name.clone(),
        api: member.api.clone(),
        peer: member.peer.clone(),
        role: member.role.as_str().to_owned().into(),
        voter: member.vote.is_held(),
        changing: member.vote.is_changing(),
        answers: said.is_some(),
        applied: said.map(|said| said.version),
        lag: said.map(|said| newest.get().saturating_sub(said.version.get())),
        staleness: said
            .and_then(|said| said.staleness_ms)
            .map(Duration::from_millis),
        digest: said.map(|said| Digest::new(said.digest).to_string()),
        streams: said.map(|said| said.streams),
        release: said.map(|said| said.release.to_string()),
        feature_level: said.map(|said| said.feature_level),
    }
}
