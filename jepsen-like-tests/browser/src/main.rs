//! Uses the console as people do, in a real browser against three real nodes: `scripts/console`.
//!
//! What must hold: what a press of a button did is looked up by the API, not read off the page; the page
//! never shows an old state as the newest, loses nothing that somebody is writing, and runs nothing that is stored
//! in a flag.
//!
//! Left out: how it looks. `--shots DIR` keeps a picture of each step.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::cluster::{Cluster, Options};
use jepsen_like_tests::http1::{Answer, Call, Connection};
use jepsen_like_tests::{Failure, Result, tool, until};
use pennon_client::admin::NewToken;
use pennon_client::{Client, Subject};
use serde_json::{Value, json};

/// Longest wait for what a person would wait for.
const PATIENCE: Duration = Duration::from_secs(20);

/// Uses the console in a browser; needs `chromedriver` and Chromium
#[derive(Clone, Debug, Parser)]
#[command(name = "scripts/console", bin_name = "scripts/console")]
struct Settings {
    /// Keeps a picture of each step here
    #[arg(long, value_name = "DIR")]
    shots: Option<PathBuf>,
}

/// What all steps use.
struct Desk {
    cluster: Cluster,
    browser: Browser,
    shots: Option<PathBuf>,
    step: usize,
}

fn main() -> ExitCode {
    tool::run(run)
}

async fn run(settings: Settings) -> Result<()> {
    let cluster = Cluster::start(3, Options::default()).await?;
    let browser = Browser::start(cluster.directory()).await?;
    let mut desk = Desk {
        cluster,
        browser,
        shots: settings.shots,
        step: 0,
    };
    let used = use_it(&mut desk).await;
    if used.is_err() {
        let _ = desk.picture("failed").await;
    }
    used?;
    desk.browser.end().await
}

async fn use_it(desk: &mut Desk) -> Result<()> {
    desk.first_environment().await?;
    desk.furnish().await?;
    desk.kill_switch().await?;
    desk.changes_of_others().await?;
    desk.behind_a_proxy().await?;
    desk.shares().await?;
    desk.everywhere().await?;
    desk.lost_race().await?;
    desk.why().await?;
    desk.back_to_before().await?;
    desk.without_majority().await?;
    desk.with_tokens().await?;
    tool::print("the console does what it says")
}

const POLICY: &str = "/v1/environments/production/policies/checkout";

impl Desk {
    /// Notes that a step is done.
    async fn done(&mut self, what: &str) -> Result<()> {
        let complaints = self.browser.complaints().await?;
        // The browser itself notes each answer that is an error, and each connection that was refused.
        let of_page = complaints
            .iter()
            .find(|line| !line.contains("Failed to load resource"));
        if let Some(complaint) = of_page {
            return Err(Failure::during(what, complaint));
        }
        self.picture(what).await?;
        tool::print(format!("ok: {what}"))
    }

    async fn picture(&mut self, what: &str) -> Result<()> {
        self.step += 1;
        let Some(directory) = &self.shots else {
            return Ok(());
        };
        let name = format!("{:02}-{}.png", self.step, what.replace(' ', "-"));
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join(name), self.browser.picture().await?)?;
        Ok(())
    }

    async fn ask(&self, call: Call) -> Result<Answer> {
        let answer = call.to(self.cluster.address(0), PATIENCE).await?;
        match answer.status.is_success() {
            true => Ok(answer),
            false => Err(Failure::new(answer.shown())),
        }
    }

    async fn policy(&self) -> Result<Value> {
        Ok(self.ask(Call::get(POLICY)).await?.json())
    }

    /// Waits until the page shows a text.
    async fn shows(&self, text: &str) -> Result<()> {
        let text = json!(text);
        let expression = format!("document.body.innerText.includes({text})");
        self.browser.until(&expression, PATIENCE).await
    }

    async fn go(&self, place: &str) -> Result<()> {
        let place = json!(format!("#/production/{place}"));
        self.browser
            .value(&format!("void (location.hash = {place})"))
            .await?;
        Ok(())
    }

    /// Presses the button of the open question, and waits until it is done and everybody has it.
    async fn confirm(&self, button: &str) -> Result<()> {
        self.browser.click(&format!("dialog {button}")).await?;
        self.shows("Done, at version").await?;
        self.shows("Nobody acts on an older state").await?;
        self.close().await
    }

    async fn close(&self) -> Result<()> {
        self.browser.click("dialog menu button").await?;
        self.browser
            .until("!document.querySelector('dialog')", PATIENCE)
            .await
    }

    /// Who types the address of a node and nothing else gets to the page, and on from there without a manual.
    async fn first_environment(&mut self) -> Result<()> {
        let url = format!("http://{}/", self.cluster.address(0));
        self.browser.open(&url).await?;
        self.shows("Nothing here yet").await?;
        self.browser.click("main button").await?;
        self.shows("There are no flags yet").await?;
        let environment = self.ask(Call::get("/v1/environments/production")).await?;
        match environment.json()["key"] == "production" {
            true => self.done("the first environment").await,
            false => Err(Failure::new(environment.shown())),
        }
    }

    /// Flags that somebody makes elsewhere come by themselves, whatever their text is.
    async fn furnish(&mut self) -> Result<()> {
        let hostile = "<img src=x onerror=\"document.title='broken into'\"><script>document.title='broken into'</script>";
        let flag = |about: &str| json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off", "description": about});
        let needs = json!([{"flag": "checkout", "variants": ["on"]}]);
        let put = |kind: &str, key: &str, value: Value| {
            let mut one = json!({"op": "put", "kind": kind, "key": key, "value": value});
            if kind == "policy" {
                one["environment"] = "production".into();
            }
            one
        };
        let changes = json!([
            put("flag", "checkout", flag("The checkout on one page")),
            put("flag", "express", flag(hostile)),
            put(
                "policy",
                "checkout",
                json!({"enabled": true, "default": {"variant": "on"}})
            ),
            put(
                "policy",
                "express",
                json!({"enabled": true, "prerequisites": needs, "default": {"variant": "on"}})
            ),
        ]);
        self.ask(Call::post("/v1/changes", &changes)).await?;
        self.shows("onerror=").await?;
        let title = self.browser.value("document.title").await?;
        match title == "Flags · production · Pennon" {
            true => self.done("flags of others").await,
            false => Err(Failure::during("the title is", title)),
        }
    }

    /// Off, with a reason, until the last application has it.
    async fn kill_switch(&mut self) -> Result<()> {
        let url = format!("http://{}", self.cluster.address(1));
        let client = Client::builder([url])
            .environment("production")
            .client_id("shop-1");
        let client = client.connect().await.map_err(Failure::new)?;
        let subject = Subject::new("user-42");
        self.browser
            .click("[aria-label='checkout in production']")
            .await?;
        self.shows("What needs it changes with it: express").await?;
        self.browser
            .write("dialog [name=reason]", "it hurts — sofort")
            .await?;
        self.browser.write("dialog [name=who]", "Zoë").await?;
        self.browser.click("dialog button.danger").await?;
        self.shows("1 of 1 application has it").await?;
        // As soon as the page says so.
        if client.is_enabled("checkout", &subject) {
            return Err(Failure::new(
                "the page says that everybody has it, and shop-1 does not",
            ));
        }
        self.shows("Nobody acts on an older state").await?;
        self.picture("who has it").await?;
        self.close().await?;
        let changed = self.ask(Call::get("/v1/audit?limit=1")).await?.json();
        let line = &changed["items"][0];
        let said = [
            &line["after"]["enabled"],
            &line["reason"],
            &line["updated_by"],
        ];
        if said != [&json!(false), &json!("it hurts — sofort"), &json!("Zoë")] {
            return Err(Failure::during("the history says", line));
        }
        let off = "document.querySelector(\"[aria-label='checkout in production']\").ariaChecked === 'false'";
        self.browser.until(off, PATIENCE).await?;
        self.done("the kill switch").await
    }

    /// What is changed elsewhere is shown without a reload.
    async fn changes_of_others(&mut self) -> Result<()> {
        let on = Call::post(
            "/v1/environments/production/flags/checkout:enable",
            &json!({}),
        );
        self.ask(on).await?;
        let shown = "document.querySelector(\"[aria-label='checkout in production']\").ariaChecked === 'true'";
        self.browser.until(shown, PATIENCE).await?;
        // More than are taken one by one, also when the page asks in the middle of it.
        let value = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        for (op, said) in [("put", "305 flags"), ("delete", "2 flags")] {
            for some in 0..3 {
                let keys = (0..101).map(|n| format!("many-{some}-{n}"));
                let one = |key: String| match op {
                    "put" => json!({"op": op, "kind": "flag", "key": key, "value": value}),
                    _ => json!({"op": op, "kind": "flag", "key": key}),
                };
                let changes: Vec<Value> = keys.map(one).collect();
                self.ask(Call::post("/v1/changes", &changes.into())).await?;
            }
            self.shows(said).await?;
        }
        self.done("changes of others").await
    }

    /// The next requests of the page with this method are answered by something in between: `{status, text}`, and
    /// `passed` if the node gets them all the same.
    async fn answer_instead(&self, method: &str, answers: Value) -> Result<()> {
        let method = json!(method);
        let script = format!(
            "void (() => {{
                const ask = window.fetch;
                window.instead = {answers};
                window.fetch = async (where, how) => {{
                    const answer = how?.method === {method} ? window.instead.shift() : undefined;
                    if (answer === undefined) return ask(where, how);
                    if (answer.passed) await ask(where, how);
                    return new Response(answer.text, {{ status: answer.status }});
                }};
            }})()"
        );
        self.browser.value(&script).await.map(drop)
    }

    /// A proxy that answers in the place of the node keeps nothing from being shown, and nothing happens twice.
    async fn behind_a_proxy(&mut self) -> Result<()> {
        let page = "<h1>Bad Gateway</h1>";
        let answers = json!([{"status": 502, "text": page}]);
        self.answer_instead("GET", answers).await?;
        self.shows("What is shown is as it was").await?;
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let made = self
            .ask(Call::put("/v1/flags/later", &flag).if_absent())
            .await?;
        self.shows("later").await?;

        // The node does it, and the answer is lost; then it has no majority for a moment.
        let refused = json!({"type": "/problems/no-quorum", "detail": "nothing was changed"});
        let answers = json!([{"status": 502, "text": page, "passed": true},
            {"status": 503, "text": refused.to_string()}]);
        self.answer_instead("POST", answers).await?;
        self.browser
            .click("[aria-label='checkout in production']")
            .await?;
        self.confirm("button.danger").await?;
        let since = made.json()["version"].as_u64().unwrap_or_default();
        let done = Call::get(format!("/v1/audit?since_version={since}"));
        let done = self.ask(done).await?.json();
        if done["items"].as_array().map(Vec::len) != Some(1) {
            return Err(Failure::during("it was not done once", done));
        }

        // Something in between that lets nothing through is no reason to wait.
        let answers = json!([{"status": 403, "text": "<h1>Forbidden</h1>"}]);
        self.answer_instead("POST", answers).await?;
        self.browser
            .click("[aria-label='checkout in production']")
            .await?;
        self.browser.click("dialog button.primary").await?;
        self.shows("something between this page and the node answered 403")
            .await?;
        self.browser
            .until("document.querySelector('dialog .problem')", PATIENCE)
            .await?;
        self.confirm("button.primary").await?;
        self.done("behind a proxy").await
    }

    /// What belongs to no environment is followed in all of them, also beside many whose applications are late.
    async fn everywhere(&mut self) -> Result<()> {
        let mut late = Vec::new();
        for name in ["a1", "a2", "a3", "staging"] {
            let path = format!("/v1/environments/{name}");
            self.ask(Call::put(&path, &json!({})).if_absent()).await?;
            if name != "staging" {
                let mut connection = Connection::open(self.cluster.address(0)).await?;
                let stream = Call::get(format!("{path}/stream?client=late-in-{name}"));
                let stream = connection.begin(&stream).await.map_err(Failure::new)?;
                late.push((connection, stream));
            }
        }
        self.browser.value("void location.reload()").await?;
        self.browser.click("details:last-of-type summary").await?;
        let value = r#"{"type":"boolean","variants":{"on":true,"off":false},"off_variant":"off","description":"The checkout on one page","tags":["shop"]}"#;
        let editor = "details[open]";
        self.browser
            .write(&format!("{editor} textarea"), value)
            .await?;
        self.browser
            .click(&format!("{editor} button.primary"))
            .await?;
        self.browser.click("dialog button.primary").await?;
        self.shows("Done, at version").await?;
        let settled = "[...document.querySelectorAll('dialog .settled.yes')].length === 2 \
            && document.querySelector('dialog').innerText.includes('staging')";
        self.browser.until(settled, PATIENCE).await?;
        self.shows("late-in-a3").await?;
        drop(late);
        self.close().await?;
        self.done("a flag everywhere").await
    }

    /// A quarter gets it.
    async fn shares(&mut self) -> Result<()> {
        // Finer than a tenth of a percent.
        let weights =
            json!([{"variant": "on", "weight": 25}, {"variant": "off", "weight": 99_975}]);
        let fine = json!({"enabled": true, "default": {"rollout": {"weights": weights}}});
        let version = self.policy().await?["version"].as_u64().unwrap_or_default();
        self.ask(Call::put(POLICY, &fine).if_at(version)).await?;
        self.go("flags/checkout").await?;
        let share = "document.querySelector(\"[aria-label='Percent that get on']\")?.value";
        self.browser
            .until(&format!("{share} === '0.025'"), PATIENCE)
            .await?;
        self.browser
            .write("[aria-label='Percent that get on']", "25")
            .await?;
        // What others do meanwhile takes nothing away that somebody is typing.
        let express = "/v1/environments/production/flags/express";
        for what in ["disable", "enable"] {
            self.ask(Call::post(format!("{express}:{what}"), &json!({})))
                .await?;
        }
        let newest = self.policy().await?;
        let newest = newest["version"].as_u64().unwrap_or_default();
        let seen = format!(
            "Number(document.querySelector('.state').innerText.match(/version (\\d+)/)?.[1]) > {newest}"
        );
        self.browser.until(&seen, PATIENCE).await?;
        let typed = self.browser.value(share).await?;
        if typed != "25" {
            return Err(Failure::during("what was being typed became", typed));
        }
        self.browser.click(".shares button").await?;
        self.shows("25% on / 75% off").await?;
        self.confirm("button.primary").await?;
        let weights = &self.policy().await?["value"]["default"]["rollout"]["weights"];
        let expected =
            json!([{"variant": "on", "weight": 25_000}, {"variant": "off", "weight": 75_000}]);
        match *weights == expected {
            true => self.done("a quarter gets it").await,
            false => Err(Failure::during("the shares are", weights)),
        }
    }

    /// Two people change one thing: the second is told, and loses nothing that he wrote.
    async fn lost_race(&mut self) -> Result<()> {
        self.browser.click("details summary").await?;
        let mine = r#"{"enabled":true,"rules":[{"when":[{"attribute":"build","op":"in","values":[7.0]}],"serve":{"variant":"on"}},{"when":[{"attribute":"at","op":"after","values":[1893456000]}],"serve":{"variant":"on"}}],"default":{"variant":"off"}}"#;
        self.browser.write("details textarea", mine).await?;
        let theirs = json!({"enabled": true, "default": {"variant": "on"}});
        let version = self.policy().await?["version"].as_u64().unwrap_or_default();
        self.ask(Call::put(POLICY, &theirs).if_at(version)).await?;
        self.shows("is there by now").await?;
        self.browser
            .click("details[open] .editor button.primary")
            .await?;
        self.browser.click("dialog button.primary").await?;
        self.shows("Somebody else was quicker").await?;
        self.picture("a lost race").await?;
        self.close().await?;
        if self.policy().await?["value"] != theirs {
            return Err(Failure::new("a change of somebody else was overwritten"));
        }
        let kept = self
            .browser
            .value("document.querySelector('details textarea').value")
            .await?;
        if kept != mine {
            return Err(Failure::during("what was being written became", kept));
        }
        // Who has seen it may replace it all the same; and a number stays as it was written.
        self.browser
            .click("details[open] .editor button.primary")
            .await?;
        self.browser.click("dialog button.primary").await?;
        self.shows("Replace that").await?;
        self.browser.click("dialog button.primary").await?;
        self.shows("looks like seconds").await?;
        self.picture("a warning").await?;
        self.close().await?;
        let text = self.ask(Call::get(POLICY)).await?.shown();
        match text.contains("[7.0]") {
            true => self.done("a lost race").await,
            false => Err(Failure::during("a number changed", text)),
        }
    }

    /// What somebody gets, and why.
    async fn why(&mut self) -> Result<()> {
        self.browser.write(".trial input", "user-42").await?;
        self.browser
            .write(".trial label + label input", "country=DE build=8")
            .await?;
        self.browser.click(".trial button").await?;
        self.shows("build is 7 (it is 8)").await?;
        self.shows("everybody else: serves off").await?;
        self.done("why somebody gets it").await
    }

    /// A line of the history, taken back; who reads it is not interrupted by what others do.
    async fn back_to_before(&mut self) -> Result<()> {
        self.go("history").await?;
        self.shows("staging environment created").await?;
        // The newest but one: what somebody else wrote into the race.
        self.browser
            .click(".changes li:nth-child(2) summary")
            .await?;
        let off = "/v1/environments/production/flags/express:disable";
        self.ask(Call::post(off, &json!({}))).await?;
        self.shows("There are newer changes").await?;
        self.browser
            .click(".changes li:nth-child(2) details button")
            .await?;
        self.confirm("button.primary").await?;
        let value = &self.policy().await?["value"];
        match *value == json!({"enabled": true, "default": {"variant": "on"}}) {
            true => self.done("back to before").await,
            false => Err(Failure::during("it is", value)),
        }
    }

    /// One node of three is left: it says so, shows what it has, and changes nothing; then all go on.
    async fn without_majority(&mut self) -> Result<()> {
        self.go("flags").await?;
        self.shows("checkout").await?;
        self.cluster.kill(1)?;
        self.cluster.kill(2)?;
        let old = "document.querySelector('.state.warn')";
        self.browser.until(old, PATIENCE).await?;
        self.browser.value("void location.reload()").await?;
        self.shows("nothing can be changed").await?;
        self.shows("The checkout on one page").await?;
        self.browser
            .click("[aria-label='checkout in production']")
            .await?;
        self.browser.click("dialog button.danger").await?;
        self.browser
            .until("document.querySelector('dialog .problem')", PATIENCE)
            .await?;
        self.picture("without a majority").await?;
        self.cluster.restart_all().await?;
        self.confirm("button.danger").await?;
        if self.policy().await?["value"]["enabled"] != false {
            return Err(Failure::new("the page says that it is done, and it is not"));
        }
        self.browser
            .until("document.querySelector('.banner').hidden", PATIENCE)
            .await?;
        self.done("without a majority").await
    }

    /// With tokens the page asks for one, and shows nothing any more when that is revoked.
    async fn with_tokens(&mut self) -> Result<()> {
        let (operator, guest) = (NewToken::admin(), NewToken::admin());
        for token in [&operator, &guest] {
            let put = Call::put(format!("/v1/tokens/{}", token.id()), &token.value()).if_absent();
            let shown = format!("Bearer {}", operator.text());
            self.ask(put.header("authorization", &shown)).await?;
        }
        self.shows("This cluster has tokens").await?;
        self.browser
            .write("main [type=password]", "pn_admin_nobody_nothing")
            .await?;
        self.browser.click("main button").await?;
        self.shows("invalid token").await?;
        self.browser
            .write("main [type=password]", guest.text())
            .await?;
        self.browser.click("main button").await?;
        self.shows("The checkout on one page").await?;
        self.picture("signed in").await?;
        let revoke = Call::delete(format!("/v1/tokens/{}", guest.id())).header("if-match", "*");
        let shown = format!("Bearer {}", operator.text());
        self.ask(revoke.header("authorization", &shown)).await?;
        until("a page without flags", PATIENCE, || async {
            let text = self
                .browser
                .value("document.body.innerText")
                .await
                .map_err(|why| why.to_string())?;
            let text = text.as_str().unwrap_or_default();
            match text.contains("Sign in") && !text.contains("The checkout on one page") {
                true => Ok(()),
                false => Err(text.to_owned()),
            }
        })
        .await?;
        self.done("with tokens").await
    }
}
