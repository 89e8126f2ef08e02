//! Who is in the cluster and how they are, as the node that answers sees it.
//!
//! What must hold: what a member did not say is missing, and never a number; a word that this release
//! does not know is kept.

use super::Admin;
use crate::api::{Cluster, MemberChanged, ops};
use crate::error::Error;

impl Admin {
    /// Reads who is in the cluster and how they are. The node asks every member, and waits a second at
    /// most.
    ///
    /// # Errors
    /// `is_unreachable()` when no node can be reached or none is in a cluster yet, or as
    /// [`Admin::request`].
    ///
    /// ```no_run
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// use std::time::Duration;
    /// let cluster = admin.cluster().await?;
    /// println!("{}, version {}", cluster.verdict, cluster.version);
    /// for member in &cluster.members {
    ///     println!("{} {:?} {:?} versions behind", member.name, member.role, member.lag);
    /// }
    /// // Refused: nobody answers within no time at all.
    /// let refused = admin.with_timeout(Duration::ZERO).cluster().await;
    /// assert!(refused.is_err_and(|error| error.is_timeout()));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        self.typed(ops::GetCluster::new()).await
    }

    /// Gives a member a vote, by name or id, when it has caught up. It waits until the change is over, and goes on
    /// when this call is given up.
    ///
    /// # Errors
    /// `is_not_found()` when there is no such member, `is_membership_refused()` when it has a vote or lacks too
    /// much, or as [`Admin::request`].
    ///
    /// ```no_run
    /// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
    /// // A new node takes the place of an old one: at no time are there fewer votes than before.
    /// admin.promote("n4").await?;
    /// admin.remove_member("n1").await?;
    /// // Refused: there is no such member any more.
    /// assert!(admin.remove_member("n1").await.is_err_and(|error| error.is_not_found()));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn promote(&self, member: &str) -> Result<MemberChanged, Error> {
        self.typed(ops::PromoteMember::new(member)).await
    }

    /// Takes the vote of a member; it goes on as a learner.
    ///
    /// # Errors
    /// `is_not_found()` when there is no such member, `is_membership_refused()` when it has no vote, or when the
    /// voters that would be left could decide nothing, or as [`Admin::request`].
    pub async fn demote(&self, member: &str) -> Result<MemberChanged, Error> {
        self.typed(ops::DemoteMember::new(member)).await
    }

    /// Takes a member out of the cluster. It need not answer; its directory must be removed before it joins again.
    ///
    /// # Errors
    /// `is_not_found()` when there is no such member, `is_membership_refused()` when the voters that would be
    /// left could decide nothing, or as [`Admin::request`].
    pub async fn remove_member(&self, member: &str) -> Result<MemberChanged, Error> {
        self.typed(ops::RemoveMember::new(member)).await
    }

    /// Has another voter lead: the one that is named, else one that the cluster chooses. Waits until it does.
    ///
    /// # Errors
    /// `is_not_found()` when there is no such member, `is_membership_refused()` when it has no vote, or as
    /// [`Admin::request`].
    pub async fn transfer_leader(&self, to: Option<&str>) -> Result<MemberChanged, Error> {
        self.typed(ops::TransferLeader::new().to(to)).await
    }
}

#[cfg(test)]
mod tests {
    use crate::api::Role;
    use serde::Deserialize;
    use serde_json::json;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_member_that_says_nothing_has_no_numbers() {
        let cluster = json!({"cluster_id": "c", "leader": null, "term": 1, "version": 0,
        "failure_tolerance": -1, "verdict": "no leader", "members": [
            {"id": u64::MAX, "name": "n1", "api": "a:1", "peer": "p:1", "role": "witness", "voter": true,
                "answers": false, "applied": null, "lag": null, "staleness_ms": null, "digest": null,
                "streams": null, "release": null, "feature_level": null},
            {"id": 7, "name": "18446744073709551615", "api": "b:1", "peer": "q:1", "role": "learner",
                "staleness_ms": 1_500},
        ]});
        let cluster = Cluster::deserialize(cluster).unwrap();
        assert!(!cluster.is_healthy() && cluster.leader.is_none());
        let [silent, other] = &cluster.members[..] else {
            panic!("{cluster:?}")
        };
        assert_eq!(silent.role, Role::Other("witness".to_owned()));
        assert_eq!(
            (silent.applied, silent.lag, silent.staleness),
            (None, None, None)
        );
        assert_eq!(other.staleness, Some(Duration::from_millis(1_500)));
        // A name goes before an id.
        assert_eq!(cluster.member("18446744073709551615"), Some(other));
        assert_eq!(cluster.member("7"), Some(other));
        assert_eq!(cluster.member("n2"), None);
    }
}
