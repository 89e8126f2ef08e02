//! From the bytes of a file to its events.

use std::io::Write;

use clap::Parser;
use serde_json::Value;

use super::*;
use crate::output::terminal::Terminal;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    options: ReadOptions,
}

fn try_read(file: impl AsRef<[u8]>, options: &str) -> Result<Vec<Numbered>, String> {
    let words = ["import"].into_iter().chain(options.split_whitespace());
    let Line { options } = Line::try_parse_from(words).map_err(|why| why.to_string())?;
    let report = Report::new(Terminal::PLAIN, false);
    let all = || -> io::Result<_> {
        let mut reader = EventReader::new(Source::copy_of(file.as_ref())?, &options, &report)?;
        reader.check(&[])?;
        std::iter::from_fn(|| reader.next_event().transpose()).collect()
    };
    all().map_err(|why| why.to_string())
}

fn read(file: impl AsRef<[u8]>, options: &str) -> Vec<Result<Event, String>> {
    let rows = try_read(file, options).unwrap();
    rows.into_iter().map(|(_, event)| event).collect()
}

fn events(file: impl AsRef<[u8]>, options: &str) -> Value {
    read(file, options)
        .into_iter()
        .map(|event| json!(event.unwrap()))
        .collect()
}

fn ids(file: &str) -> Vec<String> {
    read(file, "--set metric=m")
        .into_iter()
        .map(|event| event.unwrap().id)
        .collect()
}

fn time(text: &str, options: &str) -> Result<String, String> {
    let file = format!("id,subject_key,metric,at\ni,s,m,\"{text}\"");
    read(file, options).remove(0).map(|event| event.at.unwrap())
}

fn values(cells: &[&str], options: &str) -> Vec<Option<f64>> {
    let rows: Vec<_> = cells.iter().map(|cell| format!("i;s;m;{cell}")).collect();
    let events = read(
        format!("id;subject_key;metric;value\n{}", rows.join("\n")),
        options,
    );
    events.into_iter().map(|event| event.ok()?.value).collect()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn times_with_a_zone_ignore_the_option() {
    for text in [
        "2026-03-01T12:00:00.25Z",
        "2026-03-01 12:00:00.250000 UTC",
        "2026-03-01 04:00:00.250 -0800",
        "2026-03-01 12:00:00.250 Z",
        "2026-03-01 13:00:00.25+01",
        "2026-03-01 17:30:00.250 +05:30",
        "2026-03-01 12:00:00.25 +0000 UTC",
        "2026-03-01 13:00:00.250 Europe/Berlin",
        "1772366400.25",
        "1772366400250",
        "1772366400250.0",
        "1772366400250000",
        "1772366400250000000",
    ] {
        for options in ["", "--timezone Asia/Tokyo"] {
            assert_eq!(
                time(text, options).as_deref(),
                Ok("2026-03-01T12:00:00.25Z"),
                "{text}"
            );
        }
    }
}

#[test]
fn times_without_a_zone_need_the_option() {
    for text in [
        "2026-07-13 14:00:00",
        "2026-07-13T14:00:00.000000000",
        "2026/07/13 14:00",
        "13.07.2026 14:00",
        "13/07/2026 14:00:00",
        "7/13/2026 2:00:00 PM",
        "7/13/2026 2:00 PM",
        "46216.5833333333",
    ] {
        for options in ["--timezone Europe/Berlin", "--timezone +02:00"] {
            assert_eq!(
                time(text, options).as_deref(),
                Ok("2026-07-13T12:00:00Z"),
                "{text}"
            );
        }
        assert!(
            time(text, "").unwrap_err().contains("pass --timezone"),
            "{text}"
        );
    }
}

#[test]
fn the_date_order_decides_between_day_and_month() {
    for (options, expected) in [
        ("--timezone UTC --date-order mdy", "2026-03-01T09:05:00Z"),
        ("--timezone -08:00 --date-order dmy", "2026-01-03T17:05:00Z"),
    ] {
        assert_eq!(time("3/1/26 9:05", options).as_deref(), Ok(expected));
    }
}

#[test]
fn a_time_that_is_not_one_instant_is_rejected() {
    for (text, reason) in [
        ("2026-10-25 02:30:00", "occurs twice"),
        ("2026-03-29 02:30:00", "does not exist"),
        ("03/01/2026 12:00", "--date-order"),
        ("26/03/01 12:00", "--date-order"),
        ("2026-03-01 12:00:00 CST", "not a known form"),
        ("3/13/2026 12:00:00+05:00", "not a known form"),
        ("2026-02-30 12:00:00", "not a known form"),
        ("1.77237E+12", "not a known form"),
        ("20260301120000", "not a known form"),
        ("\\N", "not a known form"),
    ] {
        let why = time(text, "--timezone Europe/Berlin").unwrap_err();
        assert!(why.contains(reason), "{text}: {why}");
    }
}

#[test]
fn a_mark_that_may_separate_thousands_is_rejected() {
    assert_eq!(
        values(&["1,234", "1.200", "5"], ""),
        [None, None, Some(5.0)]
    );
    assert_eq!(
        values(&["1,234", "0,5", "0.5"], ""),
        [None, Some(0.5), Some(0.5)]
    );
}

#[test]
fn other_values_show_the_decimal_mark() {
    assert_eq!(
        values(&["1,234", "1.234", "49,9"], ""),
        [Some(1.234), None, Some(49.9)]
    );
    assert_eq!(
        values(&["1,234", "1.234", "0.125"], ""),
        [None, Some(1.234), Some(0.125)]
    );
}

#[test]
fn a_given_decimal_mark_allows_thousands_in_groups_of_three() {
    let cells = ["1,234", "-1.234,5", "1,234.5", "4,5"];
    assert_eq!(
        values(&cells, "--decimal comma"),
        [Some(1.234), Some(-1234.5), None, Some(4.5)]
    );
    assert_eq!(
        values(&cells, "--decimal point"),
        [Some(1234.0), None, Some(1234.5), None]
    );
}

#[test]
fn columns_are_mapped_and_constants_set() {
    let file = ",ID,Country,Arm,note\n0,u1,DE,on,\"a\nb\"\n";
    let options = "--map subject_key=id,variant=Arm,attributes.country=country --set flag=f";
    let event = read(file, options).remove(0).unwrap();
    assert!(event.id.starts_with("row:"), "{event:?}");
    assert_eq!(
        json!(event),
        json!({"id": event.id, "subject_key": "u1", "flag": "f", "variant": "on", "attributes": {"country": "DE"}})
    );
}

#[test]
fn json_has_integer_keys_quoted_numbers_and_nested_fields() {
    let file = r#"{"ID":7,"subject_key":12345678901234567890,"metric":"m","p":{"Total":"49"},"at":1772366400.5}"#;
    assert_eq!(
        events(file, "--map value=p.total"),
        json!([{"id": "7", "subject_key": "12345678901234567890", "at": "2026-03-01T12:00:00.5Z", "metric": "m", "value": 49.0}])
    );
}

#[test]
fn database_nulls_are_empty_cells() {
    let file = "id,subject_key,flag,variant,version,metric,value\n\
                a,s,\\N,\\N,\\N,m,NULL\nb,s,f,NULL,3.0,NULL,\\N";
    assert_eq!(
        events(file, ""),
        json!([
            {"id": "b", "subject_key": "s", "flag": "f", "variant": "NULL", "version": 3},
            {"id": "a", "subject_key": "s", "metric": "m"},
        ])
    );
}

#[test]
fn a_row_that_lost_its_key_is_rejected() {
    for (file, reason) in [
        ("id,subject_key\n1.23457E+17,s", "spreadsheet rounded"),
        ("id,subject_key\n\\N,s", "missing value"),
        ("id,subject_key\n,s", "id is empty"),
        (r#"{"subject_key":1001.0}"#, "the float 1001.0"),
        (
            "id,subject_key,note\na,s,\"5 inch\nb,s,x\nc,s,y\n",
            "next 2 lines",
        ),
    ] {
        let why = read(file, "--set metric=m").remove(0).unwrap_err();
        assert!(why.contains(reason), "{file}: {why}");
    }
}

#[test]
fn an_unusable_file_or_option_is_refused() {
    let truncated = gzip("id,subject_key,metric\na,s,m\n");
    for (file, options, reason) in [
        (&b"user,n\n"[..], "", "--map subject_key=COLUMN"),
        (
            b"user,n\n",
            "--map subject_key=usr",
            "the file has: n, user",
        ),
        (b"{\"a\":{}}", "--map value=a.b", "names the column a.b"),
        (b"subject_key,created_at\n", "", "--map at=created_at"),
        (b"{\"timestamp\":1}", "", "--map at=timestamp"),
        (b"subject_key,id,ID\n", "", "repeated column id"),
        (b"", "--map user=subject_key", "user is not a field"),
        (b"", "--map id=a --set id=b", "more than once"),
        (b"", "--timezone Berlin", "Europe/Berlin"),
        (b"[{\"id\":1},", "", "not closed"),
        (
            b"subject_key\n",
            "--where event=a",
            "--where names the column event",
        ),
        (b"PK\x03\x04", "", "save it as CSV"),
        (b"subject_key\na\n\xfc\n", "", "line 3: invalid text"),
        (b"\xff\xfe{\0\n\0\0\xd8a\0", "", "line 2: invalid text"),
        (&truncated[..truncated.len() - 4], "", "incomplete"),
    ] {
        let why = try_read(file, options).unwrap_err();
        assert!(why.contains(reason), "{reason}: {why}");
    }
}

#[test]
fn encodings_and_compression_give_the_same_events() {
    let text = "id\tsubject_key\tmetric\r\na\tü😀\tm\r\n";
    let marked = format!("\u{feff}{text}");
    for file in [
        marked.clone().into_bytes(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.replace('\n', "").into_bytes(),
        [gzip(&text[..9]), gzip(&text[9..])].concat(),
    ] {
        assert_eq!(
            events(file, ""),
            json!([{"id": "a", "subject_key": "ü😀", "metric": "m"}])
        );
    }
}

#[test]
fn a_spreadsheet_file_is_read_with_its_line_numbers() {
    let file = "sep=;\r\nID; Subject Key;Value;\r\n\r\na; 007 ;1,5;\r\n;;;\r\nb;\"c\r\n\r\n\";1;2\r\nc;d\r\n";
    let rows = try_read(file, "--set metric=m").unwrap();
    let rows: Vec<_> = rows
        .into_iter()
        .map(|(line, event)| (line, event.map(|event| (event.subject_key, event.value))))
        .collect();
    assert_eq!(
        rows,
        [
            (4, Ok(("007".into(), Some(1.5)))),
            (6, Err("column 4 has a value but no name".into())),
            (9, Ok(("d".into(), None))),
        ]
    );
}

#[test]
fn derived_ids_depend_on_contents_and_not_on_position_or_spelling() {
    let first = ids("subject_key,at,value\na,1772366400,5\nb,1772366400,5\nb,1772366400,6");
    let second = ids("n;value;subject_key;at\n1;6,0;b;2026-03-01T13:00:00+01:00");
    assert_eq!(second, first[2..]);
    assert!(first[0] != first[1] && first[1] != first[2], "{first:?}");
}

#[test]
fn identical_rows_are_numbered_wherever_they_are() {
    let ids = ids("subject_key,at\na,1772366400\nb,1772366400\na,1772366400");
    assert_eq!(ids[2], format!("{}2", ids[0].strip_suffix('1').unwrap()));
}

#[test]
fn ids_are_frozen() {
    assert_eq!(
        ids("subject_key,at,value\na,1772366400,5"),
        ["row:9aae7430134606b37563e8f3310dca99:1"]
    );
    assert_eq!(
        ids("id,subject_key\n#1001,s\n1001,s\n1001.0,s"),
        ["1001:b8e1f8b54378ead54b6a36eb54e2f9d2", "1001", "1001.0"]
    );
}

#[test]
fn an_export_imports_unchanged() {
    for text in [
        "=1+1",
        "'=1",
        "'a",
        "-5",
        " a",
        "a ",
        "\t",
        "a,\"b\"\n",
        "007",
        "ü",
        "a;=1",
        "a;'=1",
        "NULL",
        "\u{1b}",
    ] {
        let exposure = build!(Event {
            id: "-i".into(),
            subject_key: text.into(),
            at: Some("2026-03-01T12:00:00.123Z".into()),
            flag: Some("f".into()),
            variant: Some(text.into()),
            version: Some(7),
            unit: Some(text.into()),
            attributes: Some([("a".into(), text.into()), ("b".into(), String::new())].into()),
        });
        let outcome = build!(Event {
            id: "i".into(),
            subject_key: text.into(),
            metric: Some("m".into()),
            value: Some(-1.234),
            r#type: Some("outcome".into()),
            attributes: Some([("a".into(), text.into())].into()),
        });
        let exported = [exposure, outcome];
        for format in [FileFormat::Csv, FileFormat::Ndjson] {
            let mut file = Vec::new();
            let mut writer = EventWriter::new(&mut file, format, false).unwrap();
            writer.write(&exported).unwrap();
            assert_eq!(events(file, ""), json!(exported), "{format:?}");
        }
    }
}

#[test]
fn every_form_of_a_table_gives_the_same_events() {
    let expected = json!([{"id": "a", "subject_key": "007", "metric": "m", "value": 1.0}]);
    for file in [
        "| id | subject_key | value |\n|:--|--|--:|\n| a | 007 | 1 |\n",
        "Orders, March\n\nid,subject_key,value\na,=\"007\",TRUE\nTotal,,1\n",
        " id | subject_key | value\n----+-------------+------\n a  | 007 | 1\n(1 row)\n",
        "[\n {\"id\": \"a\", \"note\": \"],\\\"\",\n  \"subject_key\": \"007\", \"value\": true}\n]",
        "id,subject_key,value,version,variant,type,unit\na,007,1,gate_30,red,order,kg",
    ] {
        assert_eq!(events(file, "--set metric=m"), expected, "{file}");
    }
}

#[test]
fn where_selects_rows() {
    let file = "id,subject_key,Event,plan\na,s,buy,pro\nb,s,view,pro\nc,s,buy,free\nd,s,renew,pro";
    let found = read(
        file,
        "--set metric=m --where event=buy --where event=renew --where plan=pro",
    );
    assert_eq!(
        Vec::from_iter(found.into_iter().map(|event| event.unwrap().id)),
        ["a", "d"]
    );
}

#[test]
fn a_mapped_metric_leaves_the_exposures_of_the_file_alone() {
    let file = "id,subject_key,event,flag,variant\na,s,,f,on\nb,s,buy,f,on";
    let expected = json!([{"id": "a", "subject_key": "s", "flag": "f", "variant": "on"}, {"id": "b", "subject_key": "s", "metric": "buy"}]);
    assert_eq!(events(file, "--map metric=event"), expected);
}

#[test]
fn an_outcome_keeps_a_column_of_attributes_only_if_it_is_an_object() {
    assert_eq!(
        events(
            "id,subject_key,metric,attributes\na,s,m,\"{\"\"size\"\":4}\"",
            ""
        ),
        json!([{"id": "a", "subject_key": "s", "metric": "m", "attributes": {"size": "4"}}])
    );
    assert_eq!(
        events("id,subject_key,metric,attributes\na,s,m,red", ""),
        json!([{"id": "a", "subject_key": "s", "metric": "m"}])
    );
}
