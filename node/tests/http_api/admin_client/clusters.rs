//! Members: how they are, who votes, who leaves.

use pennon_client::admin::{Admin, Cluster, Expected, Member, Resource, Role};
use pennon_cluster::net::MemoryNetwork;
use pennon_server::server::NodeOptions;

use super::{admin, until};
use crate::support::{PATIENCE, flag, options, start};

#[tokio::test(start_paused = true)]
async fn a_cluster_says_how_its_members_are_and_who_is_silent() {
    let network = MemoryNetwork::new();
    let names = ["n1", "n2", "n3"];
    let mut nodes = Vec::new();
    for (name, seed) in names.into_iter().zip(1..) {
        let join = names.map(|name| format!("{name}:peer")).to_vec();
        let options = NodeOptions {
            join,
            expect: 3,
            ..options(name)
        };
        nodes.push(start(&network, options, seed).await);
    }
    let admin = admin(&network, &names);
    let settled = |cluster: &Cluster| {
        let here = |one: &Member| one.applied == Some(cluster.version) && one.staleness.is_some();
        cluster.is_healthy() && cluster.members.iter().all(here)
    };
    write_when_led(&admin).await;
    let cluster = until(&admin, settled).await;
    assert_eq!((cluster.members.len(), cluster.failure_tolerance), (3, 1));
    let leader = cluster.leader.expect("somebody leads").to_string();
    let leader = cluster.member(&leader).expect("a member by its id");
    assert_eq!(leader.role, Role::Leader);
    for member in &cluster.members {
        assert!(member.answers && member.voter, "{member:?}");
        assert_eq!((member.lag, &member.digest), (Some(0), &leader.digest));
        assert!(member.staleness.is_some() && member.release.is_some() && member.digest.is_some());
        assert_eq!(
            (member.streams, member.feature_level),
            (Some(0), leader.feature_level)
        );
        assert_eq!(member.peer, format!("{}:peer", member.name));
        assert_eq!(
            member.role == Role::Leader,
            Some(member.id) == cluster.leader
        );
    }
    let gone = names.iter().position(|name| *name != leader.name).unwrap();
    nodes.remove(gone).shutdown().await;
    let silent = |cluster: &Cluster| cluster.member(names[gone]).is_some_and(|one| !one.answers);
    let cluster = until(&admin, silent).await;
    let member = cluster.member(names[gone]).unwrap();
    assert_eq!(
        (member.applied, member.lag, member.staleness),
        (None, None, None)
    );
    assert!(member.voter && !cluster.is_healthy(), "{cluster:?}");
    for node in nodes {
        node.shutdown().await;
    }
}

/// Writes something as soon as somebody leads.
async fn write_when_led(admin: &Admin) {
    let (key, value) = (Resource::flag("f"), flag());
    let writing = async {
        loop {
            let put = admin.put(&key, &value, Expected::Absent);
            match put.await {
                Err(error) if error.is_retryable() => {}
                done => return done.unwrap(),
            }
        }
    };
    let written = tokio::time::timeout(PATIENCE, writing).await;
    written.expect("a leader in time");
}

#[tokio::test(start_paused = true)]
async fn members_get_votes_lose_them_and_leave_through_any_node() {
    let network = MemoryNetwork::new();
    let names = ["n1", "n2", "n3"];
    let mut nodes = Vec::new();
    for (name, seed) in names.into_iter().chain(["n4"]).zip(1..) {
        let join = names.map(|name| format!("{name}:peer")).to_vec();
        let learner = name == "n4";
        let expect = if learner { 0 } else { 3 };
        let options = NodeOptions {
            join,
            expect,
            learner,
            ..options(name)
        };
        nodes.push(start(&network, options, seed).await);
    }
    let admin = admin(&network, &names);
    write_when_led(&admin).await;
    let joined = |cluster: &Cluster| cluster.member("n4").is_some_and(|one| one.lag == Some(0));
    let cluster = until(&admin, joined).await;
    let id = cluster.member("n4").unwrap().id;
    let votes = |cluster: Cluster| {
        assert!(
            !cluster.changing && cluster.members.iter().all(|one| !one.changing),
            "{cluster:?}"
        );
        cluster.member("n4").map(|one| one.voter)
    };

    let refused = admin.demote("n4").await.unwrap_err();
    assert!(
        refused.is_membership_refused() && !refused.outcome_unknown(),
        "{refused:?}"
    );
    let changed = admin.promote("n4").await.unwrap();
    assert_eq!(
        (changed.id, &*changed.name, &*changed.role),
        (id, "n4", "voter")
    );
    assert!(
        admin
            .promote("n4")
            .await
            .unwrap_err()
            .is_membership_refused()
    );
    // Whoever answers sees it at the latest with the next heartbeat.
    let settled =
        |cluster: &Cluster| !cluster.changing && cluster.member("n4").is_some_and(|one| one.voter);
    assert_eq!(votes(until(&admin, settled).await), Some(true));
    let led = admin.transfer_leader(Some("n4")).await.unwrap();
    assert_eq!((led.id, &*led.role), (id, "leader"));
    assert_ne!(admin.transfer_leader(None).await.unwrap().id, id);
    assert_eq!(admin.demote(&id.to_string()).await.unwrap().role, "learner");
    assert_eq!(admin.remove_member("n4").await.unwrap().role, "removed");
    let gone = |cluster: &Cluster| !cluster.changing && cluster.member("n4").is_none();
    assert_eq!(votes(until(&admin, gone).await), None);
    assert!(admin.remove_member("n4").await.unwrap_err().is_not_found());
    for node in nodes {
        node.shutdown().await;
    }
}
