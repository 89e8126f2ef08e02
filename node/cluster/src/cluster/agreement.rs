//! Notices a peer whose history differs from this node's, although Raft takes the two for one. Pure. (I4)

use std::collections::BTreeMap;

use pennon_evaluator::Version;

/// The number of this node's latest states that a peer's is compared with.
const STATES_MAX: usize = 1_024;
/// A peer that is fresher than this has every write that was committed that long ago.
const FRESH_MS: u64 = 2_000;
/// The rounds, a second or more apart, for which a fresh peer must lack a version. Together they are well above [`FRESH_MS`].
const ROUNDS_MIN: u32 = 6;

/// What a peer said of its state.
#[derive(Clone, Copy, Debug)]
pub struct PeerState {
    pub(super) version: Version,
    pub(super) digest: u128,
    pub(super) staleness_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Agreement {
    /// This node's digests by version.
    states: BTreeMap<Version, u128>,
    /// By member: a version of this node that it lacks although it is fresh, and for how many rounds.
    lacking: BTreeMap<u64, (Version, u32)>,
}

impl Agreement {
    pub(super) fn on_applied(&mut self, version: Version, digest: u128) {
        self.states.insert(version, digest);
        if self.states.len() > STATES_MAX {
            self.states.pop_first();
        }
    }

    /// Takes a member's response to one round. Returns whether one of the two has diverged.
    pub(super) fn on_probe(&mut self, member: u64, said: Option<PeerState>) -> bool {
        let earlier = self.lacking.remove(&member);
        let (Some(said), Some((own, _))) = (said, self.states.last_key_value()) else {
            return false;
        };
        if said.version < *own && said.staleness_ms.is_some_and(|ms| ms <= FRESH_MS) {
            let earlier = earlier.filter(|(version, _)| said.version < *version);
            let (version, rounds) = earlier.unwrap_or((*own, 0));
            self.lacking.insert(member, (version, rounds + 1));
            if rounds + 1 >= ROUNDS_MIN {
                return true;
            }
        }
        self.states
            .get(&said.version)
            .is_some_and(|digest| *digest != said.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the last of some rounds finds a divergence. Each has this node's version, whose digest is the same number, and
    /// the peer's version, digest and staleness.
    fn is_diverged(rounds: impl IntoIterator<Item = (u64, (u64, u128, u64))>) -> bool {
        let mut agreement = Agreement::default();
        let found = rounds
            .into_iter()
            .map(|(own, (version, digest, staleness_ms))| {
                agreement.on_applied(Version::new(own).unwrap(), own.into());
                let said = PeerState {
                    version: Version::new(version).unwrap(),
                    digest,
                    staleness_ms: Some(staleness_ms),
                };
                agreement.on_probe(2, Some(said))
            });
        found.fold(false, |_, last| last)
    }

    #[test]
    fn a_state_is_compared_at_a_version_that_this_node_has_passed() {
        assert!(!is_diverged([(5, (9, 0, 0)), (7, (5, 5, 0))]));
        assert!(is_diverged([(5, (9, 0, 0)), (7, (5, 6, 0))]));
    }

    #[test]
    fn a_fresh_peer_that_keeps_lacking_a_version_has_another_history() {
        assert!(!is_diverged([(17, (13, 0, 100)); 5]));
        assert!(is_diverged([(17, (13, 0, 100)); 6]));
    }

    #[test]
    fn a_peer_that_is_stale_or_only_trails_has_the_same_history() {
        assert!(!is_diverged([(17, (13, 0, 2_001)); 20]));
        assert!(!is_diverged(
            (1..20).map(|n| (10 * n, (10 * n - 1, 0, 100)))
        ));
    }
}
