//! No cycle between the top-level modules of a crate.
//!
//! A module depends on another if its non-test code has a path into it: from `crate` or `super`,
//! directly or through a name that `lib.rs` imports. Method calls without a path are not seen.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

/// For each top-level module, the modules that it uses, each with one module that has the path.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The length of the comment, literal, word or punctuation at the start of `text`.
fn token_len(text: &str) -> usize {
    let through = |from: usize, end: &str| {
        text[from..]
            .find(end)
            .map_or(text.len(), |at| from + at + end.len())
    };
    if let Some(raw) = text.strip_prefix('r').or(text.strip_prefix("br"))
        && let Some(body) = raw.trim_start_matches('#').strip_prefix('"')
    {
        let hashes = "#".repeat(raw.len() - body.len() - 1);
        return through(text.len() - body.len(), &format!("\"{hashes}"));
    }
    let mut chars = text.chars();
    match (chars.next().unwrap(), chars.next(), chars.next()) {
        ('/', Some('/'), _) => through(2, "\n"),
        ('/', Some('*'), _) => through(2, "*/"),
        (':', Some(':'), _) => 2,
        ('\'', Some('\\'), _) => through(3, "'"),
        ('\'', _, Some('\'')) => through(1, "'"),
        ('"', ..) => {
            let mut at = 1;
            while text.as_bytes()[at] != b'"' {
                at += 1 + usize::from(text.as_bytes()[at] == b'\\');
            }
            at + 1
        }
        (first, ..) if is_word(first) => text.find(|c| !is_word(c)).unwrap_or(text.len()),
        (first, ..) => first.len_utf8(),
    }
}

fn tokenize(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while !text.is_empty() {
        let (token, rest) = text.split_at(token_len(text));
        if !(token.trim().is_empty() || token.starts_with("//") || token.starts_with("/*")) {
            tokens.push(token);
        }
        text = rest;
    }
    tokens
}

/// The number of tokens in the item, field or statement at the start of `tokens`.
fn item_len(tokens: &[&str]) -> usize {
    let (mut depth, mut is_item) = (0, false);
    for (at, &token) in tokens.iter().enumerate() {
        match token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" if depth == 0 => return at,
            ")" | "]" | "}" => depth -= 1,
            "fn" | "impl" | "struct" | "type" => is_item = true,
            _ => {}
        }
        if depth == 0 && (matches!(token, ";" | "}") || token == "," && !is_item) {
            return at + 1;
        }
    }
    tokens.len()
}

/// Consumes a path or import tree. Returns each full path with the name that it binds.
fn expand<'a>(tokens: &mut &[&'a str], mut path: Vec<&'a str>) -> Vec<(Vec<&'a str>, &'a str)> {
    while let [segment, "::", rest @ ..] = *tokens {
        path.push(segment);
        *tokens = rest;
    }
    let last = *tokens.split_off_first().unwrap();
    if last == "{" {
        let mut paths = Vec::new();
        while tokens[0] != "}" {
            paths.extend(expand(tokens, path.clone()));
            *tokens = tokens.strip_prefix(&[","]).unwrap_or(tokens);
        }
        *tokens = &tokens[1..];
        return paths;
    }
    path.push(last);
    path.retain(|segment| *segment != "self");
    let mut name = *path.last().unwrap();
    if let ["as", alias, rest @ ..] = *tokens {
        (name, *tokens) = (alias, rest);
    }
    vec![(path, name)]
}

/// Follows `mod` declarations from `lib.rs` and collects paths.
struct Scanner<'a> {
    read: &'a dyn Fn(&str) -> Option<String>,
    /// The first path segment of each name that `lib.rs` imports.
    reexports: BTreeMap<String, String>,
    graph: Graph,
}

impl Scanner<'_> {
    fn scan(&mut self, module: &[&str], mut tokens: &[&str]) {
        while !tokens.is_empty() {
            match tokens {
                ["#", "[", "cfg", "(", "test", ..]
                | ["#", "[", "cfg", "(", "all", "(", "test", ..] => {
                    tokens = &tokens[item_len(tokens)..];
                }
                ["mod", name, ";", rest @ ..] => {
                    let child = [module, &[name]].concat();
                    let text = [".rs", "/mod.rs"]
                        .iter()
                        .find_map(|end| (self.read)(&(child.join("/") + end)));
                    let text = text.unwrap_or_else(|| panic!("no file for module {child:?}"));
                    self.scan(&child, &tokenize(&text));
                    tokens = rest;
                }
                ["mod", name, "{", ..] => {
                    let (item, rest) = tokens.split_at(item_len(tokens));
                    self.scan(&[module, &[name]].concat(), &item[2..]);
                    tokens = rest;
                }
                ["use", rest @ ..] if module.is_empty() => {
                    tokens = rest;
                    for (path, name) in expand(&mut tokens, Vec::new()) {
                        assert_ne!(name, "*", "a glob in lib.rs hides dependencies");
                        let first = path[usize::from(path[0] == "crate")];
                        self.reexports.insert(name.into(), first.into());
                    }
                }
                ["crate" | "super", "::", ..] if !module.is_empty() => {
                    for (path, _) in expand(&mut tokens, Vec::new()) {
                        self.record(module, &path);
                    }
                }
                _ => tokens = &tokens[1..],
            }
        }
    }

    fn record(&mut self, module: &[&str], path: &[&str]) {
        let mut absolute = module.to_vec();
        for &segment in path {
            match segment {
                "crate" => absolute.clear(),
                "super" => absolute.truncate(absolute.len() - 1),
                _ => absolute.push(segment),
            }
        }
        assert_ne!(absolute[0], "*", "a glob in {module:?} hides dependencies");
        let uses = self.graph.entry(module[0].into()).or_default();
        uses.insert(absolute[0].into(), module.join("::"));
    }
}

fn dependencies(read: &dyn Fn(&str) -> Option<String>) -> Graph {
    let mut scanner = Scanner {
        read,
        reexports: BTreeMap::new(),
        graph: Graph::new(),
    };
    scanner.scan(&[], &tokenize(&read("lib.rs").unwrap()));
    for (module, uses) in &mut scanner.graph {
        for (mut name, user) in std::mem::take(uses) {
            // A re-export can name another. Bounded, because `use run::run` names itself.
            for _ in 0..scanner.reexports.len() {
                name = scanner.reexports.get(&name).cloned().unwrap_or(name);
            }
            uses.insert(name, user);
        }
        uses.remove(module);
    }
    scanner.graph
}

/// A shortest cycle through `start` and modules that sort after it, so that none is listed twice.
fn cycle_from(graph: &Graph, start: &String) -> Option<String> {
    let mut queue = VecDeque::from([(start, String::new())]);
    let mut seen = BTreeSet::new();
    while let Some((module, trail)) = queue.pop_front() {
        for (next, user) in graph.get(module).into_iter().flatten() {
            let trail = format!("{trail}{user} -> ");
            if next == start {
                return Some(trail + start);
            }
            if next > start && seen.insert(next) {
                queue.push_back((next, trail));
            }
        }
    }
    None
}

fn cycles(graph: &Graph) -> Vec<String> {
    graph
        .keys()
        .filter_map(|start| cycle_from(graph, start))
        .collect()
}

#[test]
fn top_level_modules_form_no_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = Vec::new();
    for name in [
        "evaluator",
        "raft-store",
        "client/core",
        "client",
        "node/editing",
        "node/cluster",
        "node/fleet",
        "node/server",
        "jepsen-like-tests",
    ] {
        let source = root.join(name).join("src");
        let graph = dependencies(&|file| std::fs::read_to_string(source.join(file)).ok());
        assert!(graph.values().flatten().count() >= 5, "{name}: {graph:?}");
        found.extend(
            cycles(&graph)
                .iter()
                .map(|cycle| format!("{name}: {cycle}")),
        );
    }
    assert!(found.is_empty(), "module cycles: {found:#?}");
}

#[test]
fn the_commands_of_the_cli_form_no_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let commands = root.join("node/cli/src/commands");
    // The folder is read as if it were a crate of its own.
    let graph = dependencies(&|file| {
        let text = std::fs::read_to_string(commands.join(file.replace("lib.rs", "mod.rs"))).ok()?;
        let text = text.replace("pub(in crate::commands::", "pub(in ");
        let text = text.replace("crate::", "other::");
        Some(text.replace("other::commands::", "crate::"))
    });
    assert!(graph.values().flatten().count() >= 20, "{graph:?}");
    assert_eq!(cycles(&graph), [""; 0]);
}

/// The cycles of a crate in which `a` uses `b`, `b` uses `c`, and `c::d` holds `code`.
fn cycles_with(code: &str) -> Vec<String> {
    let files = BTreeMap::from([
        (
            "lib.rs",
            "mod a; mod b; mod c; pub use a::{A, inner::{self, B as Alias}}; use inner::Deep;",
        ),
        ("a.rs", "use crate::b::B;"),
        ("b.rs", "use super::c;"),
        ("c/mod.rs", "mod d;"),
        ("c/d.rs", code),
    ]);
    cycles(&dependencies(&|file| {
        files.get(file).map(|text| text.to_string())
    }))
}

#[test]
fn a_planted_cycle_is_found() {
    for code in [
        "use crate::a::A;",
        "use crate::A;",
        "use crate::Alias;",
        "use crate::Deep;",
        "use crate::{c::{X, Y as Z}, inner::*,};",
        "use super::super::a;",
        "fn f<'a>() { g('\"', \"//\\\"\", crate::a::h::<u8>()) }",
        "#[cfg(test)] mod tests; use crate::a;",
        "struct S { #[cfg(test)] x: u8, y: crate::A }",
        "#[cfg(not(test))] use crate::a;",
    ] {
        assert_eq!(cycles_with(code), ["a -> b -> c::d -> a"], "{code}");
    }
}

#[test]
fn tests_comments_strings_and_local_paths_are_not_dependencies() {
    for code in [
        "#[cfg(test)] mod tests { fn f() {} use crate::a; }",
        "#[cfg(all(test, unix))] fn f<X, Y>() { crate::a::g() }",
        "/// [`crate::a`]\n/* crate::a */",
        "const S: &str = r#\"\" crate::a \"#;",
        "use super::a; mod e { use super::super::a; }",
    ] {
        assert!(cycles_with(code).is_empty(), "{code}");
    }
}
