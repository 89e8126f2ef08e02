//! Reads flags for another process: a line `[method, ...arguments]` in, a line of JSON out. The tests in
//! `jepsen-like-tests/suites/sdks` drive the Rust client with it.
//!
//! ```text
//! ["connect", ["http://127.0.0.1:7400"], {"environment": "production"}]
//! ["is_enabled", "checkout.new-ui", "user-42", {"country": "DE"}]
//! ["all_flags", "user-42", {"country": "DE"}]
//! ["close"]
//! ```

use std::io::{Write, stdin, stdout};
use std::path::PathBuf;
use std::time::Duration;

use pennon_client::{BlockingClient, Client, Subject};
use serde::Deserialize;
use serde_json::{Map, Value, json};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    environment: String,
    token: Option<String>,
    token_file: Option<PathBuf>,
    cache_file: Option<PathBuf>,
    connect_timeout: Option<u64>,
    live_review: Option<bool>,
}

fn main() -> Result<()> {
    let mut lines = stdin().lines();
    let client = connect(&lines.next().ok_or("expected a call of connect")??)?;
    writeln!(stdout(), "{{}}")?;
    for line in lines {
        let result = call(&client, &serde_json::from_str(&line?)?)?;
        writeln!(stdout(), "{}", json!({ "result": result }))?;
    }
    Ok(())
}

fn connect(line: &str) -> Result<BlockingClient> {
    let (_, urls, options): (String, Vec<String>, Options) = serde_json::from_str(line)?;
    let mut builder = Client::builder(urls).environment(options.environment);
    if let Some(token) = options.token {
        builder = builder.token(token);
    }
    if let Some(path) = options.token_file {
        builder = builder.token_file(path);
    }
    if let Some(path) = options.cache_file {
        builder = builder.cache_file(path);
    }
    if let Some(seconds) = options.connect_timeout {
        builder = builder.connect_deadline(Duration::from_secs(seconds));
    }
    if let Some(takes_part) = options.live_review {
        builder = builder.live_review(takes_part);
    }
    Ok(builder.connect_blocking()?)
}

fn call(client: &BlockingClient, request: &Value) -> Result<Value> {
    match request[0].as_str() {
        Some("is_enabled") => {
            let flag = String::deserialize(&request[1])?;
            let subject = subject(&request[2], &request[3])?;
            Ok(client.is_enabled(&flag, &subject).into())
        }
        Some("all_flags") => Ok(client
            .all_flags(&subject(&request[1], &request[2])?)
            .into_iter()
            .map(|(flag, evaluation)| (flag, json!({ "variant": evaluation.variant() })))
            .collect()),
        Some("close") => {
            client.close();
            Ok(Value::Null)
        }
        _ => Err(format!("unknown method {}", request[0]).into()),
    }
}

fn subject(key: &Value, attributes: &Value) -> Result<Subject> {
    let attributes = Option::<Map<_, _>>::deserialize(attributes)?.unwrap_or_default();
    Subject::from_json(String::deserialize(key)?, &attributes)
        .map_err(|faults| format!("invalid subject: {faults:?}").into())
}
