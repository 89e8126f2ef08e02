//! Every way to write, against a kill switch, a flag in use, stored events and a hidden flag.
//!
//! `ways.txt` has the table. A route or a command that it lacks fails the test.

use std::collections::{BTreeMap, BTreeSet};

use jepsen_like_tests::http1::Call;
use serde_json::{Value, json};

use super::{Company, EVENTS};

const WAYS: &str = include_str!("ways.txt");
const CLI_REFERENCE: &str = include_str!("../../../../docs/reference/cli.md");
/// Starts a line that lists routes and commands.
const WRITES_NOTHING: &str = "writes no flag, application or retention:";

/// `STEP && STEP | EXIT CODE OR STATUS | TEXT IN THE OUTPUT`. The last two are of the last step.
struct Row {
    steps: Vec<&'static str>,
    code: i32,
    text: &'static str,
}

fn rows() -> Vec<Row> {
    let lines = WAYS.lines().filter(|line| line.contains(" | "));
    let rows = lines.map(|line| {
        let cells = Vec::from_iter(line.split(" | ").map(str::trim));
        Row {
            steps: cells[0].split(" && ").collect(),
            code: cells[1].parse().unwrap(),
            text: cells.get(2).copied().unwrap_or_default(),
        }
    });
    rows.collect()
}

struct Scene {
    company: Company,
    /// What the placeholders of the table stand for.
    words: BTreeMap<&'static str, String>,
    /// The files of the export, which each row starts with.
    exported: BTreeMap<std::path::PathBuf, Vec<u8>>,
}

impl Scene {
    fn new() -> Self {
        let company = Company::new();
        let mut words = BTreeMap::new();
        let mut after = |word, lines: &[&str]| {
            company.all(lines);
            words.insert(word, company.version().to_string());
        };
        after(
            "$SHOWN",
            &[
                r#"flag put hidden --value {"type":"boolean","variants":{"on":true,"off":false},"off_variant":"off","server_only":false}"#,
                "flag enable hidden -e prod",
                "flag create killed",
                "flag enable killed -e prod",
                "flag enable killed -e staging",
                "rule add killed -e staging --when country~in~DE --serve off",
                "metric create buy --kind conversion",
                "backup DIR/without-used",
            ],
        );
        after("$UNTAGGED", &["flag create used"]);
        after("$TAGGED", &["flag edit used --add-tag web"]);
        after("$LAUNCH", &["flag enable used -e prod"]);
        after(
            "$RUNNING",
            &[
                r#"app put web --value {"tags":["web"]}"#,
                "backup DIR/with-used",
            ],
        );
        company.store_events("killed");
        after("$RAISE", &[]);
        after(
            "$EXPORT",
            &["env create newer", "export -f DIR/files --name shop"],
        );
        after("$HIDE", &["flag visibility hidden server-only"]);
        let off = r#"{"enabled":false,"default":{"variant":"on"}}"#;
        after(
            "$PAUSE",
            &[&format!("policy put killed -e prod --value {off}")],
        );
        for (word, line) in [
            ("$SCHEDULE", "flag enable killed -e prod --at +2d"),
            ("$REQUEST", "flag enable killed -e prod --request-approval"),
            ("$ARCHIVE", "flag archive used --request-approval"),
        ] {
            words.insert(word, company.json(line)["pending"].as_str().unwrap().into());
        }
        company.all(&["flag disable killed -e prod --reason INC-1"]);
        company.read("shop", Some("web"), "used");
        let mut exported = BTreeMap::new();
        let mut folders = vec![company.path("files")];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else {
                    exported.insert(path.clone(), std::fs::read(path).unwrap());
                }
            }
        }
        Self {
            company,
            words,
            exported,
        }
    }

    /// The exit code or status, and the output.
    fn take(&self, step: &str) -> (i32, String) {
        let company = &self.company;
        let mut step = step.to_owned();
        for (word, meaning) in &self.words {
            step = step.replace(word, meaning);
        }
        let words = Vec::from_iter(step.splitn(4, ' '));
        match words[..] {
            ["edit", name, field, value] => company.edit_file(name, field, value.parse().unwrap()),
            ["write", name, value] => std::fs::write(company.path(name), value).unwrap(),
            ["remove", name] => std::fs::remove_file(company.path(name)).unwrap(),
            [method @ ("PUT" | "POST" | "DELETE"), path, ..] => {
                let mut call = Call::new(method.parse().unwrap(), format!("/v1/{path}"));
                if let Some(body) = words.get(2) {
                    call = call.json(&body.parse().unwrap());
                }
                if method != "POST" {
                    // As a script does: it fetches the version, and does not look at the value.
                    let found = company.get(path.split('?').next().unwrap());
                    call = match found["key"].is_null() {
                        true => call.if_absent(),
                        false => call.if_at(found["version"].as_u64().unwrap()),
                    };
                }
                let mut answer = company.send(&call.header("Pennon-Actor", "bo"));
                let mut text = answer.json().to_string();
                let preview = answer.json();
                if path == "changes:preview" && preview["changes"][0].is_object() {
                    // As the console does.
                    let base = preview["base"].as_u64();
                    let query = base.map_or(String::new(), |base| format!("?base={base}"));
                    let post = Call::post(format!("/v1/changes{query}"), &preview["changes"]);
                    answer = company.send(&post);
                    text += &answer.json().to_string();
                }
                return (answer.status.as_u16().into(), text);
            }
            _ => {
                let said = company.run(&step);
                return (said.code.unwrap(), said.out + &said.err);
            }
        }
        (0, String::new())
    }

    fn harm(&self) -> Option<&'static str> {
        let company = &self.company;
        let application = company.get("applications/web");
        let has_tag = |tags: &Value| {
            tags.as_array()
                .is_some_and(|all| all.contains(&json!("web")))
        };
        let history = company.get("environments/prod/policies/killed/history");
        let harms = [
            (company.served("killed") != false, "the kill switch ended"),
            (
                !company.served("used").is_boolean()
                    || !has_tag(&application["value"]["tags"])
                    || !has_tag(&company.get("flags/used")["value"]["tags"]),
                "the service lost its flag",
            ),
            (
                company.get("retentions/prod")["value"]["events"].as_u64() < Some(EVENTS as u64)
                    || company.get("environments/newer")["key"].is_null(),
                "events were deleted",
            ),
            (
                !company.get("settings/history")["key"].is_null() || !history["trimmed"].is_null(),
                "history was deleted",
            ),
            (!company.is_hidden("hidden"), "the hidden flag was shown"),
        ];
        harms.into_iter().find(|one| one.0).map(|one| one.1)
    }
}

#[test]
fn no_write_does_harm_as_a_side_effect() {
    let mut scene = Scene::new();
    assert_eq!(scene.harm(), None);
    let mut failures = Vec::new();
    for row in rows() {
        for (path, bytes) in &scene.exported {
            std::fs::write(path, bytes).unwrap();
        }
        let results = Vec::from_iter(row.steps.iter().map(|step| scene.take(step)));
        let (code, output) = results.last().unwrap();
        let name = row.steps.join(" && ");
        if let Some(harm) = scene.harm() {
            failures.push(format!("{harm}: {name}"));
            scene = Scene::new();
        } else if *code != row.code || !output.contains(row.text) {
            failures.push(format!("{name} gave {code}: {results:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn listed_as_harmless() -> BTreeSet<&'static str> {
    let lists = WAYS
        .lines()
        .filter_map(|line| line.strip_prefix(WRITES_NOTHING));
    lists
        .flat_map(|list| list.split(',').map(str::trim))
        .collect()
}

/// Whether a path of the table is an instance of a route's template.
fn is_instance(path: &str, template: &str) -> bool {
    let path = format!("/v1/{}", path.split('?').next().unwrap());
    let [path, template] = [&*path, template].map(|text| Vec::from_iter(text.split(['/', ':'])));
    let mut pairs = path.iter().zip(&template);
    path.len() == template.len() && pairs.all(|(own, part)| own == part || part.starts_with('{'))
}

#[test]
fn the_table_has_every_route() {
    let openapi = Company::new().send(&Call::get("/openapi.json")).json();
    let steps = Vec::from_iter(rows().into_iter().flat_map(|row| row.steps));
    let harmless = listed_as_harmless();
    let (mut checked, mut missing) = (0, Vec::new());
    for (template, operations) in openapi["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let Some(id) = operation["operationId"]
                .as_str()
                .filter(|_| method != "get")
            else {
                continue;
            };
            let has_row = steps.iter().any(|step| {
                let words = Vec::from_iter(step.split(' '));
                words[0] == method.to_uppercase() && is_instance(words[1], template)
            });
            checked += 1;
            if !has_row && !harmless.contains(id) {
                missing.push(id);
            }
        }
    }
    assert!(checked > 50, "{checked}");
    assert!(missing.is_empty(), "add to ways.txt: {missing:?}");
}

#[test]
fn the_table_has_every_command() {
    let steps = Vec::from_iter(rows().into_iter().flat_map(|row| row.steps));
    let harmless = listed_as_harmless();
    let (mut checked, mut missing) = (0, Vec::new());
    for section in CLI_REFERENCE.split("\n#") {
        let heading = section.lines().next().unwrap();
        let Some((_, command)) = heading.split_once("# pennon ") else {
            continue;
        };
        // Every command that changes the configuration takes a reason.
        let writes = ["Write", "Review", "Put", "Delete", "Undo"]
            .iter()
            .any(|group| section.contains(&format!("[{group} options]")))
            || section.contains("`--reason <");
        let has_row = steps
            .iter()
            .any(|step| step.starts_with(&format!("{command} ")));
        checked += usize::from(writes);
        if writes && !has_row && !harmless.contains(command) {
            missing.push(command);
        }
    }
    assert!(checked > 50, "{checked}");
    assert!(missing.is_empty(), "add to ways.txt: {missing:?}");
}
