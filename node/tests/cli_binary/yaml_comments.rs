//! `pennon export` into a directory whose YAML files have comments.

use std::os::unix::fs::MetadataExt;

use crate::support::Single;

#[test]
fn an_export_keeps_comments_or_names_them() {
    let (node, dir) = (Single::with_flag(), tempfile::tempdir().unwrap());
    let export = format!("export --force -f {}", dir.path().display());
    node.run(&export).exits(0);
    let json = dir
        .path()
        .join("environments/prod/policies/web%2Fnew%3Aui.json");
    let yaml = json.with_extension("yaml");
    let policy: serde_json::Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    let text = serde_saphyr::to_string(&policy).unwrap();
    let text = format!(
        "# Owned by web.\n{}",
        text.replace("id: eu", "id: eu # legal")
    );
    std::fs::write(&yaml, text).unwrap();
    std::fs::remove_file(json).unwrap();

    let inodes =
        || [&yaml, &dir.path().join("pennon.json")].map(|file| file.metadata().unwrap().ino());
    let before = inodes();
    node.run(&export).exits(0);
    assert_eq!(inodes(), before, "an unchanged file was written again");

    node.run("flag disable web/new:ui -e prod").exits(0);
    assert!(!node.run(&export).exits(0).err.contains("comment"));
    let text = std::fs::read_to_string(&yaml).unwrap();
    for part in ["# Owned by web.\n", "enabled: false", "id: eu # legal"] {
        assert!(text.contains(part), "{text}");
    }

    node.run("rule remove web/new:ui eu -e prod --yes").exits(0);
    node.run(&export)
        .exits(0)
        .complains("web%2Fnew%3Aui.yaml loses these comments:\n  # legal\n");
    node.run(&format!("diff -f {}", dir.path().display()))
        .exits(0);
}
