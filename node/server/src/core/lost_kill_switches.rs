//! Stores the kill switches that a member of a replaced cluster reports, for `pennon doctor`.

use std::time::Duration;

use pennon_cluster::peer::calls::LostKillSwitchesCall;
use pennon_raft_store::command::{Expected, Kind, Origin, Outcome};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::values::{Predecessor, StoredValue};

use super::Core;

const WRITE_MAX: Duration = Duration::from_secs(2);

/// `None` if they were not stored. The caller then tries again.
pub(super) async fn store(core: &Core, report: LostKillSwitchesCall) -> Option<()> {
    let view = core.view();
    let mut predecessors = view.objects(Kind::Predecessor, None, None);
    let (id, stored) = predecessors.find(|(id, _)| id.key() == report.cluster.to_string())?;
    let mut predecessor = Predecessor::parse(&stored.value).ok()?;
    let known = &mut predecessor.lost_kill_switches;
    let count = known.len();
    for mut lost in report.lost {
        if !known
            .iter()
            .any(|one| one.environment == lost.environment && one.flag == lost.flag)
        {
            lost.reported_at = view.version().get();
            known.push(lost);
        }
    }
    if known.len() == count {
        return Some(());
    }
    let put = Operation::Put(serde_json::json!(predecessor).to_string().into());
    let write = RequestedWrite::new(id.clone(), put, Expected::At(stored.version));
    let origin = Origin::new(
        "recover",
        Some("a returning member reported lost kill switches"),
    );
    let outcome = core
        .submit(Request::new(vec![write], origin), WRITE_MAX)
        .await;
    matches!(outcome, Ok(Outcome::Written { .. })).then_some(())
}
