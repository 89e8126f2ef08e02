//! What release 0.2.0 cannot read stays out of a webhook until the cluster is upgraded.

use pennon_raft_store::command::{Command, ObjectId, ObjectKind, Refusal};
use pennon_raft_store::level::{ANALYSIS, GUARDS, TAILS};

use crate::support::{Cluster, put};

#[test]
fn a_previous_secret_and_token_events_need_their_feature_level() {
    for fields in [
        r#""events":["token"]"#,
        r#""previous_secret":"p","previous_secret_until_ms":1"#,
    ] {
        let write = || {
            let object = ObjectId::new(ObjectKind::Webhook, None, "w").unwrap();
            vec![put(
                object,
                &format!(r#"{{"url":"u","secret":"s",{fields}}}"#),
            )]
        };
        let mut cluster = Cluster::with_flag();
        cluster.apply(Command::Raise(GUARDS));
        let expected = Refusal::NotEnabled {
            needs: ANALYSIS,
            level: GUARDS,
        };
        assert_eq!(cluster.refused(write()), expected);
        cluster.apply(Command::Raise(ANALYSIS));
        cluster.written(write());
    }
}

#[test]
fn the_teams_format_needs_its_feature_level() {
    let write = || {
        let object = ObjectId::new(ObjectKind::Webhook, None, "w").unwrap();
        vec![put(object, r#"{"url":"u","secret":"s","teams":true}"#)]
    };
    let mut cluster = Cluster::with_flag();
    cluster.apply(Command::Raise(TAILS));
    let expected = Refusal::NotEnabled {
        needs: 12,
        level: TAILS,
    };
    assert_eq!(cluster.refused(write()), expected);
    cluster.apply(Command::Raise(12));
    cluster.written(write());
}
