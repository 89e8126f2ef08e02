//! The statements that the sink sends. `scripts/suite sinks` runs them on real servers.

use std::sync::{Arc, Mutex};

use axum::http::StatusCode;

use super::*;
use crate::sinks::testing::{TIME_MS, outcomes};

fn open(settings: &str) -> Result<ClickHouse, SinkError> {
    toml::from_str::<Config>(settings).unwrap().open()
}

#[test]
fn wrong_settings_are_explained() {
    for (settings, error) in [
        ("url = 'host:8123'", "url must"),
        ("url = 'http://user:secret@host'", "url must"),
        ("url = 'http://host'\ntable = 'a`b'", "table must"),
        ("url = 'http://host'\ncluster = 'a`b'", "cluster must"),
        ("url = 'http://host'\ncluster = ''", "cluster must"),
    ] {
        let found = open(settings).err().unwrap().to_string();
        assert!(found.starts_with(error), "{found}");
    }
}

#[test]
fn a_cluster_gets_a_replicated_table() {
    let sink = open("url = 'http://host'\ntable = 'db.events'\ncluster = 'eu-1'").unwrap();
    let sql = sink.create_statement();
    assert!(sql.starts_with("CREATE TABLE IF NOT EXISTS `db`.`events` ON CLUSTER `eu-1` ("));
    assert!(sql.contains("ReplicatedReplacingMergeTree('/clickhouse/pennon/eu-1/db.events', "));
}

#[test]
fn a_replicated_database_gets_a_replicated_table_without_a_path() {
    let sink = open("url = 'http://host'\ntable = 'db.events'\ncluster = 'eu-1'").unwrap();
    sink.has_replicated_database.store(true, Ordering::Relaxed);
    let sql = sink.create_statement();
    assert!(sql.contains("ENGINE = ReplicatedReplacingMergeTree(precedence) "));
    assert!(!sql.contains("ON CLUSTER"));
}

#[test]
fn text_stays_inside_its_literal() {
    let mut event = outcomes(0..1).remove(0);
    event.subject_key = "it's \\ \0".into();
    let precedence = u64::MAX - TIME_MS;
    let expected = format!(
        r"('production','0','it\'s \\ \0',{TIME_MS},{precedence},'outcome','','',0,'','buy',1.0,2,'buy',0,'',[],[])"
    );
    assert_eq!(row(&event, Some(2)), expected);
}

#[test]
fn years_of_history_take_several_inserts() {
    let mut events = outcomes(0..3);
    events[1].time_ms = 1;
    assert_eq!(inserts(&events, Some(0)).len(), 2);
}

#[test]
fn a_time_that_moves_to_another_day_replaces_the_first_row() {
    let mut event = outcomes(0..1).remove(0);
    event.corrects = Some(TIME_MS + 1);
    assert_eq!(superseded(&event), None);
    event.corrects = Some(TIME_MS + DAY_MS);
    let (time_ms, precedence) = (TIME_MS + DAY_MS, u64::MAX - TIME_MS - DAY_MS + 1);
    assert!(
        inserts(&[event], Some(0))[0]
            .starts_with(&format!("('production','0','',{time_ms},{precedence},"))
    );
}

/// Sends an event to a prepared table whose first response is this error. Returns the first word of each statement.
async fn send_after(error: &'static str) -> (bool, Vec<String>) {
    let received = Arc::new(Mutex::new(Vec::new()));
    let log = received.clone();
    let respond = move |sql: String| async move {
        let mut log = log.lock().unwrap();
        log.extend(sql.split(' ').next().map(String::from));
        match log.len() {
            1 => (StatusCode::NOT_FOUND, error),
            _ => (StatusCode::OK, ""),
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sink = open(&format!(
        "url = 'http://{}'",
        listener.local_addr().unwrap()
    ))
    .unwrap();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
    sink.is_prepared.store(true, Ordering::Relaxed);
    let is_sent = sink.send(outcomes(0..1), 0).await.is_ok();
    (is_sent, received.lock().unwrap().clone())
}

#[tokio::test]
async fn a_dropped_table_is_created_again() {
    for error in [
        "Code: 60, e.displayText() = DB::Exception: Table default.pennon_events doesn't exist.",
        "Code: 60. DB::Exception: Table default.pennon_events does not exist. (UNKNOWN_TABLE)",
    ] {
        let (is_sent, statements) = send_after(error).await;
        assert!(is_sent);
        assert_eq!(statements, ["INSERT", "CREATE", "INSERT"]);
    }
}

#[tokio::test]
async fn another_error_fails_the_batch() {
    let found = send_after("Code: 600. DB::Exception").await;
    assert_eq!(found, (false, vec!["INSERT".into()]));
}
