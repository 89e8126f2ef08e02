//! Schedules and rollouts through outages and clock jumps.

use pennon_cluster::clock::Clock as _;
use pennon_raft_store::values::{
    PendingAction, PendingChange, PendingOp, PendingState, PendingWrite, Ramp, StoredValue,
};

use super::*;

const HOUR_MS: u64 = 3_600_000;

async fn ready() -> (Cluster, usize, Arc<Core>, ObjectId) {
    let (cluster, leader, core) = Cluster::written().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let policy = ObjectId::policy(environment(), "scheduled");
    let off = POLICY.replace("true", "false");
    core.submit(
        request(vec![
            put(ObjectId::flag("scheduled"), FLAG, Expected::Any),
            put(policy.clone(), &off, Expected::Any),
        ]),
        WITHIN,
    )
    .await
    .unwrap();
    (cluster, leader, core, policy)
}

async fn create(
    core: &Core,
    policy: &ObjectId,
    op: PendingOp,
    edit: impl FnOnce(&mut PendingChange),
) -> ObjectId {
    let mut change = PendingChange::default();
    change
        .writes
        .push(PendingWrite::new(policy, op, serde_json::Value::Null));
    edit(&mut change);
    match core
        .submit(
            request(vec![
                PendingAction::Create(change.into()).into_write("new", Expected::Any),
            ]),
            WITHIN,
        )
        .await
        .unwrap()
    {
        Outcome::Written { results, .. } => results[0].object.clone(),
        refused => panic!("{refused:?}"),
    }
}

async fn after(cluster: &Cluster, seconds: u64, id: &ObjectId) -> PendingChange {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    PendingChange::parse(
        &cluster
            .core(cluster.leader().await)
            .await
            .view()
            .object(id)
            .unwrap()
            .value,
    )
    .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_applies_late_changes_in_order_and_suspends_missed_ones() {
    let (mut cluster, leader, core, policy) = ready().await;
    let now_ms = TokioClock::start().unix_ms();
    let mut ids = Vec::new();
    for (op, minutes) in [
        (PendingOp::Enable, 30),
        (PendingOp::Enable, 100),
        (PendingOp::Enable, 170),
        (PendingOp::Disable, 90),
        (PendingOp::Disable, 40),
        (PendingOp::Disable, 300),
    ] {
        ids.push(
            create(&core, &policy, op, |change| {
                change.at_ms = Some(now_ms + minutes * HOUR_MS / 60)
            })
            .await,
        );
    }
    cluster.nodes[leader].take().unwrap().shutdown().await;
    (0..3).for_each(|at| cluster.set_clock(at, 3));
    let mut states = Vec::new();
    for id in &ids {
        states.push(after(&cluster, 2, id).await.state);
    }
    use PendingState::{Active, Applied, Lapsed, Suspended};
    assert_eq!(
        states,
        [Lapsed, Suspended, Applied, Applied, Applied, Active]
    );
    assert!(
        cluster
            .core(cluster.leader().await)
            .await
            .view()
            .object(&policy)
            .unwrap()
            .value
            .contains(r#""enabled":true"#)
    );
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_clock_jump_moves_a_rollout_by_one_step_and_never_stalls_it() {
    let (cluster, _, core, policy) = ready().await;
    let ramp = Ramp::parse(r#"{"steps": [1, 5, 25, 100], "every_seconds": 20}"#).unwrap();
    let id = create(&core, &policy, PendingOp::Rollout, |change| {
        change.rollout = Some(ramp)
    })
    .await;
    assert_eq!(after(&cluster, 2, &id).await.step, 1);
    cluster.set_clocks(24).await;
    assert_eq!(after(&cluster, 5, &id).await.step, 2);
    cluster.set_clocks(0).await;
    assert_eq!(after(&cluster, 20, &id).await.step, 3);
    assert_eq!(after(&cluster, 20, &id).await.state, PendingState::Applied);
    cluster.stop().await;
}
