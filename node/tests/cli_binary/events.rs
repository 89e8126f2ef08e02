//! `pennon events import` and `export` against a node.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Said, Single};

fn node() -> Single {
    let node = crate::import::node();
    for line in ["env create prod", "metric create revenue --kind sum"] {
        node.run(line).exits(0);
    }
    node
}

fn import(node: &Single, options: &str, text: &str) -> Said {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let line = format!("events import -e prod {options} -f");
    node.run_with(&line, &[file.path().to_str().unwrap()])
}

fn exported(node: &Single) -> Vec<Value> {
    let out = node.run("events export -e prod").exits(0).out;
    out.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn a_column_that_a_filter_names_is_imported_with_the_files_decimal_mark() {
    let node = node();
    let create = "metric create large --kind count --event order --where";
    node.run_with(create, &["unitCount >= 2", "--where", "size in 1,5"])
        .exits(0);
    let file = "id;subject_key;unitCount;size;email\n1;u;2,5;1,5;ada@example.com\n";
    import(&node, "--set metric=order --decimal comma", file).exits(0);
    assert_eq!(
        exported(&node)[0]["attributes"],
        json!({"unitCount": "2.5", "size": "1.5"})
    );
}

#[test]
fn a_warehouse_file_imports_from_a_gzip_pipe() {
    let node = node();
    let script = "printf ',Order,User,Created,Total\\n0,#1001,7,2026-03-01 13:00:00,49.9\\n' | gzip | \
        \"$0\" events import -e prod -f - --set metric=revenue --timezone Europe/Berlin \
        --map id=order,subject_key=user,at=created,value=total --url \"$1\"";
    let arguments = ["-c", script, env!("CARGO_BIN_EXE_pennon"), &node.url];
    let output = Command::new("sh").args(arguments).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        "ignored columns: (index)\n"
    );
    let event = exported(&node).remove(0);
    let at: jiff::Timestamp = event["at"].as_str().unwrap().parse().unwrap();
    assert_eq!(at.to_string(), "2026-03-01T12:00:00Z");
    assert_eq!(
        [&event["subject_key"], &event["value"]],
        [&json!("7"), &json!(49.9)]
    );
}

#[test]
fn overlapping_files_without_ids_count_each_row_once() {
    let node = node();
    let (header, twice) = ("subject_key,at,value", "b,1772366400,5\nb,1772366400,5");
    let options = "--set metric=revenue";
    import(
        &node,
        options,
        &format!("{header}\na,1772366300,1\n{twice}"),
    )
    .prints("3 accepted, 0 already recorded")
    .complains("line 4: the row has no id and equals an earlier one");
    import(
        &node,
        options,
        &format!("{header}\n{twice}\nc,1772366500,1"),
    )
    .exits(0)
    .prints("1 accepted, 2 already recorded");
}

#[test]
fn many_rejections_for_one_reason_do_not_hide_another() {
    let node = node();
    let rows: String = (0..3_000).map(|n| format!("o{n},s,revenu,1\n")).collect();
    let file = format!("id,subject_key,metric,value\n{rows}a,s,revenue,\nb,s,revenue,1");
    let said = import(&node, "-o json", &file)
        .exits(7)
        .complains("3000 rows in all were rejected like line 2")
        .complains("line 3002: ");
    assert_eq!(said.err.lines().count(), 12, "{}", said.err);
    assert_eq!(
        said.json(),
        json!({"accepted": 1, "duplicate": 0, "rejected": 3001})
    );
    assert_eq!(
        import(&node, "--all-rejections", &file).err.lines().count(),
        3_001
    );
}

#[test]
fn damaged_keys_and_coarse_times_get_one_warning_each() {
    let keys = [
        "1001.0",
        "\"1002,0\"",
        "1.23457E+17",
        "\\N",
        "NULL",
        "NaN",
        "12e45",
        "1.5",
    ];
    let rows = keys
        .iter()
        .enumerate()
        .map(|(n, key)| format!("{n},{key},1772366400\n"));
    let file = format!(
        "id,subject_key,at\n{}x,s,2026-03-01",
        String::from_iter(rows)
    );
    let said = import(
        &node(),
        "--set metric=revenue,value=1 --timezone UTC",
        &file,
    )
    .exits(0)
    .complains(r#"line 2 and 1 similar row: subject_key "1001.0" looks like an integer"#)
    .complains(r#"line 4: subject_key "1.23457E+17" looks like a number that a spreadsheet"#)
    .complains(r#"line 5 and 2 similar rows: subject_key "\N" looks like a missing value"#)
    .complains(r#"line 10: at "2026-03-01" has no seconds"#);
    assert_eq!(said.err.lines().count(), 4, "{}", said.err);
}

#[test]
fn exposures_that_no_experiment_counts_get_a_warning() {
    let node = node();
    node.run("flag create ui").exits(0);
    node.run("experiment start one-page --flag ui -e prod --control off --metric revenue")
        .exits(0);
    let file = "id,subject_key,flag,variant,experiment\n\
                a,s,ui,on,one-page\nb,s,ui,on,\nc,s,ui,on,onepage\nd,s,other,on,";
    let said = import(&node, "", file)
        .exits(0)
        .complains(r#"line 3: the exposure has no experiment, so "one-page" of the flag ui"#)
        .complains(r#"line 4: the flag ui has no experiment "onepage" in prod"#);
    assert_eq!(said.err.lines().count(), 2, "{}", said.err);
}

#[test]
fn a_dry_run_prints_the_events_and_records_nothing() {
    let node = node();
    import(&node, "--dry-run", "id,subject_key,metric\na,s,revenu").exits(7);
    let file = "id,subject_key,metric,value\na,s,revenue,t";
    let said = import(&node, "--dry-run", file).exits(0);
    assert_eq!(
        said.json(),
        json!({"id": "a", "subject_key": "s", "metric": "revenue", "value": 1.0})
    );
    assert!(exported(&node).is_empty());
}

#[test]
fn a_csv_export_has_no_formula_after_a_semicolon_and_imports_unchanged() {
    let node = node();
    import(
        &node,
        "",
        r#"{"id":"a","subject_key":"x;=1+1","metric":"revenue","value":1}"#,
    )
    .exits(0);
    let csv = node
        .run("events export -e prod --format csv")
        .prints(",'x;'=1+1,")
        .out;
    assert_eq!(
        import(&node, "--dry-run", &csv).json()["subject_key"],
        "x;=1+1"
    );
}

/// A conversion reads each event. A sum also reads `order`, and a threshold `load`.
fn node_with_shared_events() -> Single {
    let node = node();
    for metric in [
        "visit --kind conversion",
        "order --kind conversion",
        "total --kind sum --event order",
        "loaded --kind conversion --event load",
        "slow --kind conversion --event load --above 5",
    ] {
        node.run(&format!("metric create {metric}")).exits(0);
    }
    node
}

#[test]
fn a_file_without_the_values_that_a_metric_reads_is_refused() {
    let node = node_with_shared_events();
    let admin = node.run("token create --kind admin").exits(0).out;
    let create = format!("token create --kind server --env prod --token {admin}");
    let token = format!("--token {}", node.run(&create).exits(0).out);
    let csv = "id,subject_key,metric,total\na,s,visit,\nb,s,order,49";
    let ndjson = r#"{"id":"c","subject_key":"s","metric":"load","total":7}"#;
    for file in [csv, ndjson] {
        for options in ["", "--dry-run", "--map value="] {
            import(&node, &format!("{token} {options}"), file)
                .exits(2)
                .complains("--map value=COLUMN, or --set value=1")
                .complains("Unused columns: total");
        }
    }
    import(&node, &format!("{token} --map value=total"), csv).prints("2 accepted, 0 already");
    import(&node, &format!("{token} --set value=1"), ndjson).prints("1 accepted, 0 already");
}

#[test]
fn a_row_without_the_value_that_a_metric_reads_is_rejected() {
    let node = node_with_shared_events();
    let file = "id,subject_key,metric,value\na,s,order,\nb,s,order,NULL\nc,s,order\nd,s,order,0\ne,s,visit,";
    import(&node, "", file)
        .exits(7)
        .complains("line 2: value is required")
        .prints("2 accepted, 0 already recorded, 3 rejected");
}

#[test]
fn only_a_whole_export_advances_the_watermark() {
    let node = node();
    for (day, text, code, complete_day) in [
        (2, "subject_key,at,value\na,1772366300,1", 0, 2),
        (3, "", 0, 2),
        (3, "\u{feff}\r\n", 0, 2),
        (3, "subject_key,at,value\na,soon,1", 7, 2),
        (4, "subject_key,at,value\n", 0, 4),
        (5, "[]", 0, 5),
        (1, "[]", 0, 5),
    ] {
        let options =
            format!("--set metric=revenue --timezone UTC --complete-until 2026-03-0{day}");
        let said = import(&node, &options, text).exits(code);
        assert_eq!(said.err.contains("is not applied"), day == 3, "{text}");
        let listed = node.run("watermark list -e prod").exits(0).out;
        assert!(
            listed.contains(&format!("2026-03-0{complete_day}T00:00:00Z")),
            "{text}: {listed}"
        );
    }
    import(&node, "--complete-until +1h", "[]")
        .exits(2)
        .complains("in the future");
}

#[test]
fn an_empty_file_and_a_changed_time_give_a_warning() {
    let node = node();
    import(&node, "", "")
        .exits(0)
        .complains("the file is empty");
    let order = "id,subject_key,metric,at,value\n1,a,revenue,2026-03-01 12:00:00,5";
    for _ in 0..2 {
        assert_eq!(import(&node, "--timezone UTC", order).exits(0).err, "");
    }
    let said = import(&node, "--timezone +01:00", order).exits(0);
    assert!(said.out.contains("1 already recorded"));
    said.complains("already recorded with the time 2026-03-01T12:00:00Z");
}
