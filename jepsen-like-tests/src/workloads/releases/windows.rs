//! Schedules an enable and a later disable of one flag, and gets in their way.

use std::time::Duration;

use pennon_client::admin::NewToken;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{ENVIRONMENT, PAUSE, Releases};
use crate::checkers::releases::Window;
use crate::failure::{Failure, Result};
use crate::http1::Call;

const OPENS_AFTER: Duration = Duration::from_millis(900);
const CLOSES_AFTER: Duration = Duration::from_millis(1_600);

/// What happens between the request and the disable.
#[derive(Clone, Copy)]
pub(super) enum Disturbance {
    /// An admin changes the default after the approval.
    Edit,
    /// A kill switch, after which an admin enables the flag.
    KillSwitch,
    LateApproval,
    /// The disable's author is revoked, if the cluster has tokens.
    Revocation,
}

impl Disturbance {
    pub(super) const ALL: [Self; 4] = [
        Self::Edit,
        Self::KillSwitch,
        Self::LateApproval,
        Self::Revocation,
    ];
}

fn key(created: &Value) -> Option<String> {
    created["pending"].as_str().map(Into::into)
}

impl Releases {
    async fn overriding(&self, flag: &str, enabled: bool, variant: &str) -> Option<Value> {
        let policy = json!({"enabled": enabled, "default": {"variant": variant}});
        let put = json!([{"op": "put", "kind": "policy", "environment": "releases", "key": flag, "value": policy}]);
        self.post(
            "approver",
            "/v1/changes?approval=override&reason=drill".into(),
            put,
        )
        .await
    }

    /// The same workload with a new token of its own, and the path of that token.
    async fn with_new_token(&self) -> Option<(Self, String)> {
        let token = NewToken::writer(["*"]);
        let path = format!("/v1/tokens/{}", token.id());
        let call = Call::put(format!("{path}?ack=applied"), &token.value()).if_absent();
        self.send("approver", call, 1).await?;
        let mut holder = self.clone();
        holder.site.dial = self.site.dial.showing(token.text());
        Some((holder, path))
    }

    pub(super) async fn window(&self, flag: &str, disturbance: Disturbance) -> Option<()> {
        self.create_flag(flag).await?;
        self.overriding(flag, false, "off").await?;
        let holder = match (disturbance, self.approver.token()) {
            (Disturbance::Revocation, Some(_)) => Some(self.with_new_token().await?),
            _ => None,
        };
        let created = self.created_at(flag).await?;
        let path = |verb: &str, after: Duration| {
            let at = humantime::format_rfc3339_millis(created + after);
            format!("{ENVIRONMENT}/flags/{flag}:{verb}?at={at}")
        };
        let enable = key(&self
            .post("author", path("enable", OPENS_AFTER), json!({}))
            .await?)?;
        let author = holder.as_ref().map_or(self, |(holder, _)| holder);
        let disable = key(&author
            .post("author", path("disable", CLOSES_AFTER), json!({}))
            .await?)?;
        let approval = format!("/v1/pending-changes/{enable}:approve");
        self.windows().push(Window {
            flag: flag.into(),
            enable,
            disable,
            ..Window::default()
        });
        if let Disturbance::LateApproval = disturbance {
            sleep(CLOSES_AFTER + 5 * PAUSE).await;
        }
        self.post("approver", approval, json!({})).await?;
        match disturbance {
            Disturbance::Edit => self.overriding(flag, false, "on").await.map(drop),
            Disturbance::KillSwitch => {
                self.post(
                    "author",
                    format!("{ENVIRONMENT}/flags/{flag}:disable"),
                    json!({}),
                )
                .await?;
                self.overriding(flag, true, "off").await.map(drop)
            }
            _ => {
                let revocation = holder.map(|(_, path)| Call::delete(path).header("if-match", "*"));
                match revocation {
                    Some(call) => self.send("approver", call, 4).await.map(drop),
                    None => Some(()),
                }
            }
        }
    }

    async fn read(&self, path: String) -> Result<Value> {
        let found = self.send("author", Call::get(&path), 20).await;
        found.ok_or_else(|| Failure::new(format!("cannot read {path}")))
    }

    /// Completes a window with what the healed cluster says about it.
    pub(super) async fn inspect(&self, window: &mut Window) -> Result<()> {
        let change = async |key: &str| {
            Ok(self.read(format!("/v1/pending-changes/{key}")).await?["value"].take())
        };
        let event = |change: &Value, name: &str| {
            let mut timeline = change["timeline"].as_array().into_iter().flatten();
            timeline.find(|event| event["event"] == name).cloned()
        };
        let disable: Result<Value> = change(&window.disable).await;
        let (disable, enable) = (disable?, change(&window.enable).await?);
        window.is_still_scheduled = disable["state"] == "active";
        window.closed = event(&disable, "applied").and_then(|event| event["version"].as_u64());
        window.is_accounted_for = ["applied", "lapsed"]
            .iter()
            .any(|end| event(&enable, end).is_some());
        let history = self
            .read(format!(
                "/v1/audit?kind=policy&environment=releases&key={}",
                window.flag
            ))
            .await?;
        let mut lines = history["items"].as_array().into_iter().flatten();
        let is_enable =
            |line: &&Value| line["is_override"] != true && line["after"]["enabled"] == true;
        window.opened = lines.find(is_enable).map(|line| {
            let is_as_shown = line["after"]["default"]["variant"] == "off";
            (line["version"].as_u64().unwrap_or(0), is_as_shown)
        });
        Ok(())
    }
}
