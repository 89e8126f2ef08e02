//! Runs the examples in `docs/reference/policies.md` and checks the links in all Markdown files.
//!
//! A block fenced as `json flag KEY`, `json segment KEY` or `json policy KEY` writes that object.
//! A table headed `Subject` lists the results of the last policy. Each row of the table headed
//! `Operator` is a clause, with one attribute value that matches and one that does not.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pennon_evaluator::{
    ConfigSnapshot, EnvironmentKey, EvaluationState, Extended, FlagConfig, FlagKey, Limits, Op,
    References, SegmentKey, SegmentPolicy, Snapshot, Subject, TargetingPolicy, Version,
};
use serde_json::{Value, json};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The objects that the page has written so far.
#[derive(Default)]
struct Examples {
    flags: BTreeMap<String, Extended<FlagConfig>>,
    segments: BTreeMap<String, Extended<EvaluationState>>,
    policies: BTreeMap<String, Extended<EvaluationState>>,
    operators: BTreeSet<Op>,
}

impl References for Examples {
    fn segment_exists(&self, segment: &SegmentKey) -> bool {
        self.segments.contains_key(segment.as_str())
    }

    fn flag_variants(&self, flag: &FlagKey) -> Option<Vec<String>> {
        let config = self.flags.get(flag.as_str())?;
        Some(config.base.variants.keys().cloned().collect())
    }
}

impl Examples {
    fn write(&mut self, kind: &str, key: &str, text: &str) {
        let (at, limits) = (Version::new(1).unwrap(), Limits::default());
        match kind {
            "flag" => {
                let config =
                    Extended::<FlagConfig>::parse(&key.parse().unwrap(), text).expect(text);
                self.flags.insert(key.to_owned(), config);
            }
            "segment" => {
                let segment = Extended::<SegmentPolicy>::parse(text).expect(text);
                let state = segment.compile(&key.parse().unwrap(), [at; 2], self, &limits);
                self.segments.insert(key.to_owned(), state.expect(text));
            }
            "policy" => {
                let policy = Extended::<TargetingPolicy>::parse(text).expect(text);
                let state = policy.compile(&self.flags[key], [at; 3], self, &limits);
                self.policies.insert(key.to_owned(), state.expect(text));
                let clauses = policy.base.rules.iter().flat_map(|rule| &rule.when);
                self.operators.extend(clauses.map(|clause| clause.op));
            }
            _ => panic!("unknown example kind {kind:?}"),
        }
    }

    fn evaluate(&self, flag: &str, subject: &str, attributes: &Value) -> Value {
        let environment: EnvironmentKey = "production".parse().unwrap();
        let states = self.policies.values().chain(self.segments.values());
        let states = states.map(|state| state.encoded(&environment)).collect();
        let snapshot = ConfigSnapshot::new(environment, Version::new(1).unwrap(), states).unwrap();
        let snapshot = Snapshot::load(&snapshot).unwrap();
        let subject = Subject::from_json(subject, attributes.as_object().unwrap()).unwrap();
        snapshot.evaluate(flag, &subject).to_json(flag)
    }

    fn check_result(&self, flag: &str, row: [&str; 4]) {
        let [subject, attributes, variant, reason] = row;
        let result = self.evaluate(flag, subject, &parse(attributes));
        assert_eq!(result["variant"], variant, "{flag}: {row:?}");
        assert_eq!(result["reason"], reason, "{flag}: {row:?}");
    }

    fn check_operator(&mut self, [op, _, values, matching, other]: [&str; 5]) {
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let clause = json!({"attribute": "a", "op": op, "values": parse(values)});
        let rule = json!({"when": [clause], "serve": {"variant": "on"}});
        let policy = json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}});
        self.write("flag", op, &flag.to_string());
        self.write("policy", op, &policy.to_string());
        for (value, variant) in [(matching, "on"), (other, "off")] {
            let result = self.evaluate(op, "user", &json!({"a": parse(value)}));
            assert_eq!(result["variant"], variant, "{value} {op} {values}");
        }
    }
}

/// The body of the first table in `text` whose first column is `header`.
fn rows<'a, const N: usize>(text: &'a str, header: &str) -> Vec<[&'a str; N]> {
    let header = format!("| {header} |");
    text.lines()
        .skip_while(|line| !line.starts_with(&header))
        .skip(2)
        .take_while(|line| line.starts_with('|'))
        .map(|line| {
            let cells = line.trim_matches('|').split('|');
            let cells: Vec<_> = cells.map(|cell| cell.trim_matches([' ', '`'])).collect();
            cells.try_into().expect("wrong number of columns")
        })
        .collect()
}

#[test]
fn policy_examples_give_their_results_and_cover_every_operator() {
    let page = fs::read_to_string(root().join("docs/reference/policies.md")).unwrap();
    let mut examples = Examples::default();
    for section in page.split("```json").skip(1) {
        let (label, rest) = section.split_once('\n').unwrap();
        let (kind, key) = label
            .trim()
            .split_once(' ')
            .expect("expected `json KIND KEY`");
        let (text, prose) = rest.split_once("```").unwrap();
        examples.write(kind, key, text);
        let results = rows(prose, "Subject");
        assert!(
            kind != "policy" || !results.is_empty(),
            "no results for {text}"
        );
        for row in results {
            examples.check_result(key, row);
        }
    }
    for row in rows(&page, "Operator") {
        examples.check_operator(row);
    }
    for op in Op::ALL {
        assert!(examples.operators.contains(&op), "no example for {op}");
    }
}

/// The Markdown files below `folder`, except in hidden folders and build output.
fn markdown_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let (name, path) = (entry.file_name(), entry.path());
        let skipped =
            name == "target" || name == "node_modules" || name.to_string_lossy().starts_with('.');
        if entry.file_type().unwrap().is_dir() && !skipped {
            files.extend(markdown_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            files.push(path);
        }
    }
    files
}

/// The text of a Markdown file without its fenced blocks.
fn prose(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap();
    text.split("```").step_by(2).collect()
}

/// Whether `file` has a heading to which GitHub gives this anchor.
fn has_anchor(file: &Path, anchor: &str) -> bool {
    prose(file)
        .lines()
        .filter(|line| line.starts_with('#'))
        .any(|heading| {
            let title = heading.trim_start_matches('#').trim();
            let mut slug = title.to_lowercase().replace(' ', "-");
            slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
            slug == anchor
        })
}

#[test]
fn relative_links_resolve() {
    let files = markdown_files(root());
    assert!(files.contains(&root().join("docs/reference/policies.md")));
    let mut broken = Vec::new();
    for file in files {
        for rest in prose(&file).split("](").skip(1) {
            let (link, _) = rest.split_once(')').unwrap();
            if link.contains("://") {
                continue;
            }
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match path {
                "" => file.clone(),
                _ => file.parent().unwrap().join(path),
            };
            let resolves = target.exists() && (anchor.is_empty() || has_anchor(&target, anchor));
            if !resolves {
                broken.push(format!("{}: {link}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}
