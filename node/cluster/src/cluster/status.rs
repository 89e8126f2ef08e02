//! The cluster as one node sees it: who is in it, how they are, one verdict.
//!
//! What must hold: what a member does not say is missing; while votes change hands, what may fail is counted
//! on both sides.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use pennon_evaluator::Version;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::raft::{Change, Role, Vote};
use tokio::time::Instant;

use super::health::{Shortfall, failure_tolerance};
use super::membership::Membership;
use super::{autopilot, clocks};
use crate::clock::agreed::SKEW_MAX_MS;
use crate::peer::PeerStatus;
use crate::peer::messages::Stalls;

/// How long an entry may stay uncommitted, and how long a node may refuse all events, in a healthy cluster.
const STALL_MAX_MS: u64 = 3_000;

/// One member as `/v1/cluster` shows it.
#[derive(Clone, Debug)]
pub struct MemberView {
    /// Its node id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its API address.
    pub api: String,
    /// Its peer address.
    pub peer: String,
    /// Its part.
    pub role: Role,
    /// Its part in decisions.
    pub vote: Vote,
    /// What it says of itself; `None` when it did not answer.
    pub said: Option<PeerStatus>,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The cluster.
    pub cluster: ClusterId,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// The current term.
    pub term: u64,
    /// The version this node has.
    pub version: Version,
    /// The feature level of the cluster at that version.
    pub level: u32,
    /// How many more voters may fail before writes stop or events are lost.
    pub failure_tolerance: i64,
    /// One sentence: healthy, or what is wrong.
    pub verdict: String,
    /// Whether a change of the members is not over yet.
    pub is_changing: bool,
    /// The members.
    pub members: Vec<MemberView>,
}

/// What is known of a member beside its [`MemberView`].
#[derive(Clone, Default)]
struct Condition {
    stalls: Stalls,
    shortfall: Option<Shortfall>,
    skew_ms: i64,
}

/// Asks every member how it is.
pub async fn cluster_view(
    here: &Membership,
    own_status: impl Fn() -> PeerStatus,
    within: Duration,
) -> ClusterView {
    let (status, version) = (here.raft.status(), here.raft.view().version());
    let deadline = Instant::now() + within;
    let members = join_all(status.members.iter().map(|member| async {
        let said = async {
            match member.id == here.node {
                true => Some(own_status()),
                false => here.peers.status(member, deadline).await,
            }
        };
        let stalls = async {
            match member.id == here.node {
                true => Some(here.stalls()),
                false => here.peers.stalls(member, deadline).await,
            }
        };
        let (said, vitals, stalls) = tokio::join!(said, here.vitals_of(member, deadline), stalls);
        let condition = Condition {
            // A member that does not answer is reported as that.
            stalls: stalls.unwrap_or_default(),
            shortfall: Shortfall::of(said.as_ref(), vitals, version),
            skew_ms: vitals.map_or(0, |vitals| vitals.skew_ms),
        };
        // A leader whose disk hangs cannot store its successor's term, and so goes on claiming its role.
        let is_stuck = matches!(condition.shortfall, Some(Shortfall::DiskHung(_)))
            && said
                .as_ref()
                .is_some_and(|said| said.staleness_ms > Some(STALL_MAX_MS));
        let role = match (
            said.as_ref().map(|said| said.role.as_str()),
            member.vote.is_held(),
        ) {
            (Some("leader"), _) if !is_stuck => Role::Leader,
            (_, false) => Role::Learner,
            // Who does not answer was perhaps the leader; now it leads nobody that we can see.
            (_, true) => Role::Follower,
        };
        let view = MemberView {
            id: member.id,
            name: member.member.name.clone(),
            api: member.member.api.clone(),
            peer: member.member.peer.clone(),
            role,
            vote: member.vote,
            said,
        };
        (view, condition)
    }))
    .await;
    let (members, conditions): (Vec<_>, Vec<_>) = members.into_iter().unzip();
    let view = here.raft.view();
    let target = autopilot::config(&view).voters;
    let (failure_tolerance, verdict) = verdict(status.leader, &members, &conditions, target);
    ClusterView {
        cluster: here.raft.cluster(),
        leader: status.leader,
        term: status.term,
        version: view.version(),
        level: view.level(),
        failure_tolerance,
        verdict,
        is_changing: status.change != Change::Settled,
        members,
    }
}

/// How many more voters may fail, how many are reachable, and how many there are, given each member's vote and
/// whether it is reachable.
pub fn tolerance(members: impl Iterator<Item = (Vote, bool)> + Clone) -> (i64, i64, i64) {
    // While votes change hands, a majority of those before and one of those after are needed.
    let [before, after] = [Vote::is_held, Vote::stays].map(|votes: fn(Vote) -> bool| {
        let voters = members.clone().filter(|(vote, _)| votes(*vote));
        let alive = voters.clone().filter(|(_, is_reachable)| *is_reachable);
        let (voters, alive) = (voters.count() as i64, alive.count() as i64);
        (alive - (voters / 2 + 1), alive, voters)
    });
    before.min(after)
}

/// What keeps a cluster with a quorum from being healthy.
fn defects(members: &[MemberView], conditions: &[Condition], target: Option<u32>) -> Vec<String> {
    let mut found = Vec::new();
    let silent = members.iter().filter(|member| member.said.is_none());
    let silent = Vec::from_iter(silent.map(|member| member.name.as_str()));
    found.extend((!silent.is_empty()).then(|| format!("no response from {}", silent.join(", "))));
    let voters = members
        .iter()
        .filter(|member| member.vote == Vote::Voter)
        .count();
    let missed = target.filter(|target| voters < *target as usize);
    found.extend(missed.map(|target| format!("{voters} of {target} voters")));
    for (
        member,
        Condition {
            shortfall, stalls, ..
        },
    ) in members.iter().zip(conditions)
    {
        let name = &member.name;
        // The events that a learner lacks matter once it is needed as a voter.
        let is_needed = member.vote.counts() || missed.is_some();
        let matters = |one: &Shortfall| {
            one.is_stale()
                || matches!(one, Shortfall::DiskHung(_))
                || is_needed && *one != Shortfall::Unreachable
        };
        found.extend(shortfall.filter(matters).map(|one| format!("{name} {one}")));
        if stalls.uncommitted_ms > STALL_MAX_MS {
            let seconds = stalls.uncommitted_ms / 1_000;
            found.push(format!(
                "writes wait for an entry that {name} has not committed in {seconds} s"
            ));
        }
        if let Some((ms, why)) = stalls.refused.as_ref().filter(|(ms, _)| *ms > STALL_MAX_MS) {
            found.push(format!(
                "{name} has refused events for {} s ({why})",
                ms / 1_000
            ));
        }
    }
    let skewed = members
        .iter()
        .zip(conditions)
        .filter(|(_, one)| one.skew_ms.unsigned_abs() > SKEW_MAX_MS);
    found.extend(skewed.map(|(member, one)| {
        format!(
            "the clock of {} is {}",
            member.name,
            clocks::in_words(one.skew_ms)
        )
    }));
    found
}

/// How many more voters may fail, and one sentence for people.
fn verdict(
    leader: Option<u64>,
    members: &[MemberView],
    conditions: &[Condition],
    target: Option<u32>,
) -> (i64, String) {
    let (_, alive, voters) = tolerance(
        members
            .iter()
            .map(|member| (member.vote, member.said.is_some())),
    );
    let quorum = voters / 2 + 1;
    let tolerance = failure_tolerance(
        members
            .iter()
            .map(|member| member.vote)
            .zip(conditions.iter().map(|one| one.shortfall)),
    );
    let defects = defects(members, conditions, target);
    let mut by_version: BTreeMap<Version, u128> = BTreeMap::new();
    let differs = members
        .iter()
        .filter_map(|member| member.said.as_ref())
        .any(|said| {
            *by_version.entry(said.version).or_insert(said.digest) != said.digest // I4
        });
    let complaint = members.iter().find_map(|member| {
        let complaint = member.said.as_ref()?.complaint.as_ref()?;
        Some(format!("{}: {complaint}", member.name))
    });
    let verdict = if let Some(complaint) = complaint {
        complaint // I4
    } else if differs {
        "DIVERGED: two nodes have different state at the same version; keep both data directories and report it".into()
    } else if voters == 0 {
        "no quorum: this node has not joined a cluster yet".into()
    } else if tolerance < 0 {
        format!(
            "no quorum: {alive} of {voters} voters reachable, {quorum} required; writes are rejected"
        )
    } else if members
        .iter()
        .any(|member| Some(member.id) == leader && member.said.is_none())
    {
        format!(
            "the leader is unreachable; waiting for an election. {} of {voters} voters reachable",
            alive
        )
    } else if leader.is_none() {
        let causes = defects.iter().map(|defect| format!("; {defect}"));
        format!(
            "no leader; an election is in progress{}",
            causes.collect::<String>()
        )
    } else if !defects.is_empty() {
        format!(
            "degraded: {}; {tolerance} more may fail",
            defects.join("; ")
        )
    } else {
        "healthy".into()
    };
    (tolerance, verdict)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, vote: Vote, answers: bool) -> MemberView {
        let said = answers.then(|| PeerStatus {
            node: id,
            version: Version::ZERO,
            digest: 0,
            staleness_ms: None,
            streams: 0,
            release: String::new(),
            role: "follower".into(),
            complaint: None,
            feature_level: 1,
        });
        MemberView {
            id,
            name: format!("n{id}"),
            api: String::new(),
            peer: String::new(),
            role: Role::Follower,
            vote,
            said,
        }
    }

    fn lacking(shortfall: Option<Shortfall>) -> Condition {
        Condition {
            shortfall,
            ..Condition::default()
        }
    }

    fn verdict(leader: Option<u64>, members: &[MemberView]) -> (i64, String) {
        let shortfalls = members
            .iter()
            .map(|one| Shortfall::of(one.said.as_ref(), None, Version::ZERO));
        super::verdict(
            leader,
            members,
            &Vec::from_iter(shortfalls.map(lacking)),
            None,
        )
    }

    #[test]
    fn a_voter_counts_only_with_the_log_and_the_events() {
        let voters = [1, 2, 3].map(|id| member(id, Vote::Voter, true));
        for (shortfall, target, tolerance, expected) in [
            (None, 3, 1, "healthy"),
            (None, 5, 1, "degraded: 3 of 5 voters; 1 more may fail"),
            (
                Some(Shortfall::Copying(40)),
                3,
                0,
                "degraded: n3 is copying events (40%); 0 more may fail",
            ),
            (
                Some(Shortfall::Behind(34)),
                3,
                0,
                "degraded: n3 is 34 versions behind; 0 more may fail",
            ),
        ] {
            let found = super::verdict(
                Some(1),
                &voters,
                &[None, None, shortfall].map(lacking),
                Some(target),
            );
            assert_eq!(found, (tolerance, expected.into()));
        }
    }

    #[test]
    fn a_lack_of_progress_is_not_healthy_and_costs_no_tolerance() {
        let members = [Vote::Voter, Vote::Voter, Vote::Voter, Vote::None];
        let members = Vec::from_iter((1..).zip(members).map(|(id, vote)| member(id, vote, true)));
        let stalled = |uncommitted_ms, refused| Condition {
            stalls: Stalls {
                uncommitted_ms,
                refused,
                kill_switch_ms: 0,
            },
            ..Condition::default()
        };
        for (at, condition, defect) in [
            (0, stalled(900, Some((900, "full".into()))), ""),
            (3, lacking(Some(Shortfall::Copying(40))), ""),
            (
                0,
                stalled(4_200, None),
                "writes wait for an entry that n1 has not committed in 4 s",
            ),
            (
                3,
                stalled(0, Some((5_000, "full".into()))),
                "n4 has refused events for 5 s (full)",
            ),
            (
                3,
                lacking(Some(Shortfall::Stale(Some(12)))),
                "n4 has been stale for 12 s",
            ),
            (
                3,
                lacking(Some(Shortfall::Behind(1))),
                "n4 is 1 version behind",
            ),
        ] {
            let mut conditions = vec![Condition::default(); 4];
            conditions[at] = condition;
            let expected = match defect {
                "" => "healthy".into(),
                _ => format!("degraded: {defect}; 1 more may fail"),
            };
            assert_eq!(
                super::verdict(Some(1), &members, &conditions, Some(3)),
                (1, expected)
            );
        }
    }

    #[test]
    fn while_votes_change_hands_both_sides_need_a_majority() {
        let tolerance = |members: &[MemberView]| verdict(Some(1), members).0;
        let three = |vote| {
            vec![
                member(1, Vote::Voter, true),
                member(2, Vote::Voter, true),
                member(3, vote, false),
            ]
        };
        assert_eq!(tolerance(&three(Vote::Voter)), 0);
        assert_eq!(tolerance(&three(Vote::None)), 0);
        // Two of two are needed when it will be gone, and two of three before that.
        assert_eq!(tolerance(&three(Vote::Losing)), 0);
        let four = |vote, answers| {
            let mut all = three(Vote::Voter);
            all.push(member(4, vote, answers));
            all
        };
        // Of four voters three are needed.
        assert_eq!(tolerance(&four(Vote::Gaining, true)), 0);
        assert_eq!(tolerance(&four(Vote::Gaining, false)), -1);
        assert_eq!(tolerance(&four(Vote::None, false)), 0);
        let (_, said) = verdict(Some(1), &four(Vote::Gaining, false));
        assert!(
            said.contains("2 of 4 voters reachable, 3 required"),
            "{said}"
        );
    }
}
