//! Import records, and a policy's own off variant.

use pennon_evaluator::{Snapshot, Subject};
use pennon_raft_store::command::Refusal;

use crate::support::{Cluster, e, flag, policy, put};

const DISABLED: &str = r#""enabled":false,"default":{"variant":"off"}"#;

#[test]
fn a_policy_can_have_its_own_off_variant() {
    let mut cluster = Cluster::with_flag();
    let with = |name: &str| {
        vec![put(
            policy("f"),
            &format!(r#"{{{DISABLED},"off_variant":"{name}"}}"#),
        )]
    };
    assert!(matches!(
        cluster.refused(with("unknown")),
        Refusal::Invalid { .. }
    ));
    cluster.written(with("on"));
    let snapshot = Snapshot::load(&cluster.machine.config_snapshot(&e()).unwrap()).unwrap();
    assert_eq!(
        snapshot.evaluate("f", &Subject::new("u")).variant,
        Some("on")
    );
    let without = r#"{"type":"boolean","variants":{"off":false},"off_variant":"off"}"#;
    cluster.refused(vec![put(flag("f"), without)]);
}
