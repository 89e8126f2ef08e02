//! Server-only flags, and what is derived from them.

use crate::support::{Cluster, delete, e, flag, put, reload};

fn definition(server_only: &str) -> String {
    format!(
        r#"{{"type":"boolean","variants":{{"on":true,"off":false}},"off_variant":"off","server_only":{server_only}}}"#
    )
}

#[test]
fn visibility_follows_writes_and_survives_a_snapshot() {
    let mut cluster = Cluster::with_flag();
    for (write, expected) in [
        (put(flag("g"), &definition("true")), true),
        (put(flag("g"), &definition("false")), false),
        (put(flag("g"), &definition("true")), true),
        (delete(flag("g")), false),
    ] {
        cluster.written(vec![write]);
        assert_eq!(cluster.machine.is_server_only("g"), expected);
        assert_eq!(reload(&cluster.machine).is_server_only("g"), expected);
        assert!(!cluster.machine.is_server_only("f"));
    }
}

#[test]
fn server_clients_get_the_same_states_either_way() {
    let [hidden, visible] = ["true", "false"].map(|value| {
        let mut cluster = Cluster::with_flag();
        cluster.written(vec![put(flag("f"), &definition(value))]);
        cluster.machine.config_snapshot(&e()).unwrap()
    });
    assert_eq!(hidden.states().len(), 1);
    assert_eq!(hidden.digest(), visible.digest());
}
