//! Runs examples of `docs/clients/rust.md`, and checks that the manual has them as they are here.

use pennon_client::Subject;
use pennon_client::testing::TestClient;

const MANUAL: &str = include_str!("../../../docs/clients/rust.md");

#[test]
fn one_subject_for_a_request() {
    let flags = TestClient::new().set("new-search", true);
    let user = Subject::new("user-42");
    // Example:
    let request = flags.for_subject(&user);
    if request.is_enabled("new-search") {
        request.track("searched", None);
    }
    request.track_once("purchase", "order-1001", 49.9);
    // End.
    let outcomes = flags.outcomes();
    assert_eq!(outcomes[0].metric, "searched");
    assert_eq!(outcomes[1].id.as_deref(), Some("order-1001"));
}

/// The application's code.
fn checkout(flags: &pennon_client::Client) {
    let user = Subject::new("ada").with("country", "DE");
    assert!(flags.is_enabled("switch", &user));
}

#[test]
fn the_real_rules() -> Result<(), Box<dyn std::error::Error>> {
    let kit = include_str!("../../conformance/usage.json");
    let kit: serde_json::Value = serde_json::from_str(kit)?;
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("flags.json");
    std::fs::write(&path, kit["snapshot"].to_string())?;
    // Example:
    let test = TestClient::from_snapshot(std::fs::read(path)?)?.set("new-search", true);
    checkout(&test.client());
    assert_eq!(test.reads()[0].attributes["country"], "DE");
    // End.
    Ok(())
}

#[test]
fn the_manual_has_these_examples() {
    let source = include_str!("manual.rs").replace("\n    ", "\n");
    let examples = Vec::from_iter(source.split("// Example:\n").skip(1));
    assert_eq!(examples.len(), 2);
    for example in examples {
        let (code, _) = example.split_once("// End.").unwrap();
        assert!(MANUAL.contains(&format!("```rust\n{code}```")), "{code}");
    }
}
