//! An application that `scripts/compat` builds against the Rust client of each release.
//!
//! Usage: released_client URLS stream|poll CACHE_FILE. Prints a line whenever its results change:
//! version, freshness, the variant of `split` for a subject without a key, then for 20 subjects.
//! It sends `PENNON_TOKEN` if that is set.

use std::io::Write;
use std::time::Duration;

use pennon_client::{Client, Polling, Subject};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, urls, mode, cache] = &arguments[..] else {
        return Err("usage: released_client URLS stream|poll CACHE_FILE".into());
    };
    let polling = match mode.as_str() {
        "poll" => Polling::Only,
        _ => Polling::Never,
    };
    let mut builder = Client::builder(urls.split(',')).environment("compat");
    if let Ok(token) = std::env::var("PENNON_TOKEN") {
        builder = builder.token(token);
    }
    let client = builder.polling(polling).cache_file(cache).connect().await?;
    let mut last = String::new();
    loop {
        let page = client.pin();
        let keyless = page.evaluate("split", &Subject::new(""));
        let (version, variant) = (keyless.config_version(), keyless.variant().unwrap_or("-"));
        let mut line = format!("{version} {} {variant} ", keyless.freshness());
        for n in 0..20 {
            let on = page.is_enabled("split", &Subject::new(format!("user-{n}")));
            line.push(if on { '1' } else { '0' });
        }
        if line != last {
            writeln!(std::io::stdout(), "{line}")?;
            last = line;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
