//! A real browser that is told what to do, by the WebDriver protocol: Chromium without a window.
//!
//! What must hold: it ends with whoever started it, also when that is killed: the browser notices that the pipe
//! to its driver is closed. It asks nobody but the page it is sent to.

use std::path::Path;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::Method;
use serde_json::{Value, json};

use crate::http1::Call;
use crate::ports;
use crate::process::Process;
use crate::{Failure, Result};

/// The driver, as Debian's package `chromium-driver` has it.
pub const DRIVER: &str = "chromedriver";

/// How long the browser may take to start, and to do what it is told.
const START_MAX: Duration = Duration::from_secs(60);
/// How long an element that is to be used may take to appear.
const APPEARS_MAX: Duration = Duration::from_secs(10);
/// What WebDriver says of an element that is not on the page any more.
const REPLACED: &str = "stale element reference";
/// Between two looks at a page.
const LOOK: Duration = Duration::from_millis(50);

/// A browser with one page.
#[derive(Debug)]
pub struct Browser {
    driver: Process,
    address: String,
    session: String,
}

impl Browser {
    /// Starts one; what its driver writes goes to a file in this directory.
    ///
    /// # Errors
    /// When there is no `chromedriver`, or the browser does not start.
    pub async fn start(directory: &Path) -> Result<Browser> {
        let port = ports::free(1)?[0];
        let mut driver = Process::new(
            DRIVER,
            [format!("--port={port}")],
            directory.join("browser.log"),
        );
        driver.start()?;
        let mut browser = Browser {
            driver,
            address: format!("127.0.0.1:{port}"),
            session: String::new(),
        };
        browser.wait_for_driver().await?;
        let home = directory.join("browser");
        let mut arguments = vec![
            "--headless=new".to_owned(),
            "--remote-debugging-pipe".to_owned(),
            "--disable-gpu".to_owned(),
            "--disable-quic".to_owned(),
            "--disable-sync".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--no-first-run".to_owned(),
            "--window-size=1200,900".to_owned(),
            format!("--user-data-dir={}", home.display()),
        ];
        // It does not start as root otherwise.
        if rustix::process::geteuid().is_root() {
            arguments.push("--no-sandbox".to_owned());
        }
        let wanted = json!({ "browserName": "chrome", "goog:chromeOptions": { "args": arguments },
            "goog:loggingPrefs": { "browser": "ALL" }, "timeouts": { "implicit": APPEARS_MAX.as_millis() as u64 } });
        let asked = json!({ "capabilities": { "alwaysMatch": wanted } });
        let made = browser.ask(Method::POST, "/session", asked).await?;
        let session = made["sessionId"].as_str();
        let session = session.ok_or_else(|| Failure::during("no session", &made))?;
        browser.session = format!("/session/{session}");
        Ok(browser)
    }

    async fn wait_for_driver(&mut self) -> Result<()> {
        let end = Instant::now() + START_MAX;
        while Call::get("/status")
            .to(&self.address, START_MAX)
            .await
            .is_err()
        {
            if !self.driver.is_running() || Instant::now() >= end {
                return Err(Failure::during(
                    "the driver does not start",
                    self.driver.output(),
                ));
            }
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    async fn ask(&self, method: Method, path: &str, body: Value) -> Result<Value> {
        let call = match method {
            Method::POST => Call::post(path, &body),
            method => Call::new(method, path),
        };
        let answer = call.to(&self.address, START_MAX).await?;
        let mut json = answer.json();
        match answer.status.is_success() {
            true => Ok(json["value"].take()),
            false => Err(Failure::during(
                &json["value"]["error"],
                &json["value"]["message"],
            )),
        }
    }

    async fn tell(&self, what: &str, body: Value) -> Result<Value> {
        self.ask(Method::POST, &format!("{}/{what}", self.session), body)
            .await
    }

    /// Opens a page.
    ///
    /// # Errors
    /// When nobody answers there.
    pub async fn open(&self, url: &str) -> Result<()> {
        self.tell("url", json!({ "url": url })).await.map(drop)
    }

    /// What an expression of JavaScript is on the page.
    ///
    /// # Errors
    /// When it throws.
    pub async fn value(&self, expression: &str) -> Result<Value> {
        let script = format!("return {expression}");
        self.tell("execute/sync", json!({ "script": script, "args": [] }))
            .await
    }

    /// Waits until an expression is true on the page.
    ///
    /// # Errors
    /// When that takes too long; with what the page shows then.
    pub async fn until(&self, expression: &str, within: Duration) -> Result<()> {
        let end = Instant::now() + within;
        while self.value(&format!("Boolean({expression})")).await? != true {
            if Instant::now() >= end {
                let shown = self.value("document.body.innerText").await?;
                let shown = shown.as_str().unwrap_or_default();
                let what = format!("not within {within:?}: {expression}");
                return Err(Failure::during(what, shown));
            }
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }

    async fn element(&self, selector: &str) -> Result<String> {
        let asked = json!({ "using": "css selector", "value": selector });
        let found = self.tell("element", asked).await?;
        let id = found.as_object().and_then(|found| found.values().next());
        let id = id.and_then(Value::as_str);
        id.map(str::to_owned)
            .ok_or_else(|| Failure::during(selector, "no element"))
    }

    /// Clicks on the first element that a selector finds, as a person would: it has to be visible.
    ///
    /// # Errors
    /// When none appears, or something is in front of it.
    pub async fn click(&self, selector: &str) -> Result<()> {
        loop {
            let element = self.element(selector).await?;
            let press = format!("element/{element}/click");
            match self.tell(&press, json!({})).await {
                // The page drew itself anew between the look and the press.
                Err(why) if why.to_string().contains(REPLACED) => {}
                pressed => return pressed.map(drop),
            }
        }
    }

    /// Replaces what a field holds, key by key.
    ///
    /// # Errors
    /// When there is no such field, or it takes nothing.
    pub async fn write(&self, selector: &str, text: &str) -> Result<()> {
        let element = self.element(selector).await?;
        self.tell(&format!("element/{element}/clear"), json!({}))
            .await?;
        self.tell(&format!("element/{element}/value"), json!({ "text": text }))
            .await
            .map(drop)
    }

    /// What is seen, as a PNG.
    ///
    /// # Errors
    /// When the browser does not say.
    pub async fn picture(&self) -> Result<Vec<u8>> {
        let path = format!("{}/screenshot", self.session);
        let text = self.ask(Method::GET, &path, Value::Null).await?;
        BASE64_STANDARD
            .decode(text.as_str().unwrap_or_default())
            .map_err(Failure::new)
    }

    /// What the page complained about since this was last asked.
    ///
    /// # Errors
    /// When the browser does not say.
    pub async fn complaints(&self) -> Result<Vec<String>> {
        let lines = self.tell("se/log", json!({ "type": "browser" })).await?;
        let lines = lines.as_array().cloned().unwrap_or_default();
        let texts = lines.iter().filter_map(|line| line["message"].as_str());
        Ok(texts.map(str::to_owned).collect())
    }

    /// Ends it.
    ///
    /// # Errors
    /// When it does not end as told.
    pub async fn end(mut self) -> Result<()> {
        let session = self.session.clone();
        self.ask(Method::DELETE, &session, Value::Null).await?;
        self.driver.kill()
    }
}
