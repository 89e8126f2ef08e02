//! Aliases that keep `--log` filters and log collectors written for earlier releases working.

use std::io::{self, Write};

/// The crate, the released module path, and the current one.
const ALIASES: &[(&str, &str, &str)] = &[
    ("node", "cli::serve", "cli::commands::serve"),
    ("node", "http::backup", "http::handlers::backup"),
    ("node", "http::problem", "http::framework::problem"),
    ("node", "hub", "streams::hub"),
    ("node", "membership", "cluster::membership"),
    ("node", "space", "store::space"),
    ("node", "streams::roster", "roster"),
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

/// The crates whose modules log as those of `pennon_node`.
const CRATES: &[&str] = &["cluster", "events", "fleet", "server"];

/// One filter directive, with an alias replaced by the current module path.
pub(crate) fn resolve(directive: &str) -> String {
    let resolved = ALIASES.iter().find_map(|(name, alias, current)| {
        let rest = directive.strip_prefix(&format!("pennon_{name}::{alias}"))?;
        Some(format!("pennon_{name}::{current}{rest}"))
    });
    let directive = resolved.unwrap_or_else(|| directive.to_owned());
    let rest = ["pennon_node", "pennon_server"]
        .iter()
        .find_map(|name| directive.strip_prefix(name));
    let Some(rest) = rest else {
        return directive;
    };
    let others = CRATES.iter().map(|name| format!(",pennon_{name}{rest}"));
    format!("{directive}{}", String::from_iter(others))
}

/// Writes JSON log lines with the released `target` of the server's modules. It gets one whole line per write.
pub(crate) struct ReleasedTargets<W>(pub(crate) W);

impl<W: Write> Write for ReleasedTargets<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Quotes inside a message are escaped, so this matches only the field.
        let mut released = String::from_utf8_lossy(line).into_owned();
        for name in CRATES {
            let field = format!(r#""target":"pennon_{name}::"#);
            released = released.replace(&field, r#""target":"pennon_node::"#);
        }
        self.0.write_all(released.as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_line_keeps_its_released_target() {
        let message = r#""target":"pennon_server::x"#;
        let line = |target| serde_json::json!({"message": message, "target": target}).to_string();
        let mut log = ReleasedTargets(Vec::new());
        log.write_all(line("pennon_cluster::net").as_bytes())
            .unwrap();
        assert_eq!(log.0, line("pennon_node::net").as_bytes());
    }

    #[test]
    fn a_filter_for_the_node_selects_the_server() {
        for released in ["pennon_node=debug", "pennon_server=debug"] {
            let resolved = resolve(released);
            assert!(
                resolved.contains(",pennon_cluster=debug")
                    && resolved.contains(",pennon_server=debug")
            );
        }
        assert!(resolve("pennon_node::hub=off").contains(",pennon_fleet::streams::hub=off"));
    }

    #[test]
    fn released_and_current_paths_select_the_same_module() {
        let current = "pennon_raft_store::storage::log::open=debug";
        assert_eq!(resolve("pennon_raft_store::log::open=debug"), current);
        assert_eq!(resolve(current), current);
    }
}
