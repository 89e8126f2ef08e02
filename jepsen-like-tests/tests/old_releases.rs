//! Only `raft-store/src/legacy` and the readers listed here know a release or a feature level below the floor.

use std::collections::BTreeMap;

use pennon_raft_store::level::{FLOOR, FLOOR_RELEASE};

use crate::crate_arrows::{NODE_CRATES, files, root};

/// Readers of stored data that need more than the store's crate has.
const READERS: [&str; 3] = [
    // The placeholder policies of 0.5.0.
    "node/editing/src/placeholder.rs",
    // The ClickHouse table of 0.2.0.
    "node/events/src/sinks/clickhouse.rs",
    "node/events/src/sinks/clickhouse/select.rs",
];

fn release(word: &str) -> Option<[u32; 3]> {
    let parts: Result<Vec<u32>, _> = word.split('.').map(str::parse).collect();
    parts.ok()?.try_into().ok()
}

/// Whether a line names an older release, or has a lower number after the word "level", as `level() < 8` does.
fn names_old_release(line: &str) -> bool {
    let floor = release(FLOOR_RELEASE).unwrap();
    let line = line.to_lowercase();
    let words: Vec<&str> = line
        .split(|letter: char| !letter.is_alphanumeric() && letter != '.')
        .map(|word| word.trim_matches('.'))
        .filter(|word| !word.is_empty())
        .collect();

    let mut releases = words.iter().filter_map(|word| release(word));
    if releases.any(|named| ([0, 1, 0]..floor).contains(&named)) {
        return true;
    }
    words.windows(2).any(|pair| {
        // Every new cluster starts at level 1.
        let is_old = pair[1]
            .parse()
            .is_ok_and(|level| (2..FLOOR).contains(&level));
        pair[0].ends_with("level") && is_old
    })
}

/// Tests may name any release, because they replay what it stored.
fn is_test(path: &str) -> bool {
    let mut parts = path.trim_end_matches(".rs").split('/');
    parts.any(|part| ["tests", "journey", "vectors", "peer_vectors"].contains(&part))
}

#[test]
fn the_lint_tells_old_releases_from_other_numbers() {
    let cases = [
        ("// Release 0.2.0 wrote none.", true),
        ("// As in 0.6.0.", true),
        ("/// Below feature level 14, there is no record.", true),
        ("if view.level() >= 8 {", true),
        ("const CANARY_LEVEL = 12;", true),
        ("if view.level() >= FLOOR {", false),
        ("listen on 0.0.0.0 or 192.0.2.0/24", false),
        ("app_version semver_gte 2.1.0", false),
    ];
    for (line, expected) in cases {
        assert_eq!(names_old_release(line), expected, "{line}");
    }
    assert!(!names_old_release(FLOOR_RELEASE));
}

#[test]
fn only_the_readers_of_old_data_name_a_release_below_the_floor() {
    let libraries = ["evaluator", "raft-store", "client/core", "client"];
    let mut sources = Vec::new();
    for folder in libraries.iter().chain(NODE_CRATES) {
        files(&root().join(folder).join("src"), &mut sources);
    }

    let mut found = BTreeMap::<String, Vec<String>>::new();
    for source in sources {
        let path = source.strip_prefix(root()).unwrap().to_string_lossy();
        let is_code = path.ends_with(".rs") || path.ends_with(".js");
        if !is_code || is_test(&path) || path.starts_with("raft-store/src/legacy/") {
            continue;
        }
        let text = std::fs::read_to_string(&source).unwrap();
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for line in product.lines().filter(|line| names_old_release(line)) {
            let lines = found.entry(path.to_string()).or_default();
            lines.push(line.trim().to_owned());
        }
    }

    for reader in READERS {
        assert!(
            found.remove(reader).is_some(),
            "{reader} no longer belongs in the list"
        );
    }
    assert!(
        found.is_empty(),
        "move this to raft-store/src/legacy: {found:#?}"
    );
}
