//! Aliases that keep `--log` filters written for release 0.1.0 working.

/// The crate, the released module path, and the current one.
const ALIASES: &[(&str, &str, &str)] = &[
    ("node", "cli::serve", "cli::commands::serve"),
    ("node", "http::backup", "http::handlers::backup"),
    ("node", "http::problem", "http::framework::problem"),
    ("node", "hub", "streams::hub"),
    ("node", "membership", "cluster::membership"),
    ("node", "space", "store::space"),
    ("node", "succession", "cluster::failover"),
    ("node", "tls", "net::tls"),
    ("node", "upgrade", "cluster::upgrade"),
    ("node", "verify", "store::verify"),
    ("node", "writer", "store::writer"),
    ("raft_store", "directory", "storage::directory"),
    ("raft_store", "disk", "storage::disk"),
    ("raft_store", "log", "storage::log"),
    ("raft_store", "raft", "consensus::raft"),
    ("raft_store", "rpc", "consensus::rpc"),
    ("raft_store", "snapshot_file", "storage::snapshot_file"),
    ("raft_store", "state_machine", "consensus::state_machine"),
];

/// One filter directive, with an alias replaced by the current module path.
pub(crate) fn resolve(directive: &str) -> String {
    let resolved = ALIASES.iter().find_map(|(name, alias, current)| {
        let rest = directive.strip_prefix(&format!("pennon_{name}::{alias}"))?;
        Some(format!("pennon_{name}::{current}{rest}"))
    });
    resolved.unwrap_or_else(|| directive.to_owned())
}

#[cfg(test)]
mod tests {
    use super::resolve;

    #[test]
    fn released_and_current_paths_select_the_same_module() {
        let current = "pennon_raft_store::storage::log::open=debug";
        assert_eq!(resolve("pennon_raft_store::log::open=debug"), current);
        assert_eq!(resolve(current), current);
    }
}
