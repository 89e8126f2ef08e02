//! Policies in mid-life. The older CLI edits them through nodes of either release, and the newer CLI through upgraded ones.

use std::path::{Path, PathBuf};
use std::process::Command;

use jepsen_like_tests::cluster::Cluster;
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{Failure, Result, tool, until};
use serde_json::{Value, json};

use super::assignments::Assignments;
use super::{NODES, STEP_MAX, Stage, send};

/// The first step, one while the older release leads, one after the raise, and one with the newer CLI.
const STEPS: [usize; 4] = [20, 45, 70, 100];
/// The flags with a running rollout.
const RUNNING: [&str; 3] = ["guarded", "continued", "by-rule"];

pub(crate) struct Policies {
    /// The CLI in use. It is the older one until every node is upgraded for good.
    cli: PathBuf,
    /// The index of the rollouts' current step.
    step: usize,
    /// How often flags were edited.
    round: usize,
    /// What was served after the last edit.
    served: Assignments,
}

impl Policies {
    pub(crate) async fn start(cluster: &Cluster, old: &Path) -> Result<Self> {
        let cli = Cli::new(old, cluster, 0);
        for flag in
            RUNNING
                .into_iter()
                .chain(["kept", "cancelled", "early-disable", "held-cancelled"])
        {
            cli.run(&format!("flag create {flag}")).await?;
        }
        cli.run("metric create converted --kind conversion").await?;
        cli.run("flag disable early-disable").await?;
        cli.run("flag rollout continued on=10").await?;
        cli.run("flag enable continued").await?;
        cli.add_rule("by-rule", "country in DE", "on=10").await?;
        cli.run("flag enable by-rule").await?;
        for rollout in [
            "guarded --guard converted",
            "continued",
            "by-rule --rule 1",
            "kept --guard converted",
            "cancelled",
            "held-cancelled --guard converted",
        ] {
            cli.start_rollout(rollout).await?;
        }
        cli.run("rollout cancel kept --keep").await?;
        cli.run("rollout cancel cancelled").await?;
        Ok(Self {
            cli: old.into(),
            step: 0,
            round: 0,
            served: Assignments::read(cluster, 0).await?,
        })
    }

    pub(crate) async fn check_unchanged(&self, cluster: &Cluster, at: usize) -> Result<()> {
        let served = Assignments::read(cluster, at).await?;
        served.check_nobody_moved(&self.served)?;
        tool::print(format!("n{} serves every subject as before", at + 1))
    }

    /// Edits flags through every node, and then advances each rollout through another node.
    pub(crate) async fn edit_and_advance(
        &mut self,
        cluster: &Cluster,
        at: usize,
        stage: Stage,
    ) -> Result<()> {
        self.round += 1;
        let edited =
            Vec::from_iter((1..=NODES).map(|node| format!("edited-{}-n{node}", self.round)));
        for (node, flag) in edited.iter().enumerate() {
            let cli = Cli::new(&self.cli, cluster, node);
            cli.edit(flag).await?;
            check_exclusion(cluster, at, flag, flag).await?;
            let is_older = node > at;
            let added = cli
                .add_rule("guarded", &format!("team in {flag}"), "off")
                .await;
            if stage == Stage::Raised || stage == Stage::OlderLeads && is_older {
                added?;
                check_exclusion(cluster, at, "guarded", flag).await?;
            } else {
                check_awaits_upgrade(added)?;
            }
        }
        self.step += usize::from(stage != Stage::NewerLeads);
        for (node, flag) in RUNNING.iter().enumerate() {
            let cli = Cli::new(&self.cli, cluster, node);
            let advanced = cli.run(&format!("rollout advance {flag}")).await.map(drop);
            match stage {
                Stage::NewerLeads => check_awaits_upgrade(advanced)?,
                _ => advanced?,
            }
        }

        // This node is upgraded next, so its answers are compared with its own.
        let served = Assignments::read(cluster, (at + 1) % NODES).await?;
        let percent = STEPS[self.step];
        served.check_nobody_lost(&self.served)?;
        served.check_shares("guarded", [percent, percent])?;
        served.check_shares("continued", [percent, percent])?;
        served.check_shares("by-rule", [percent, 0])?;
        for flag in &edited {
            served.check_shares(flag, [100, 30])?;
        }
        self.served = served;
        tool::print(format!(
            "the CLI edited through every node, and the rollouts are at {percent}%"
        ))
    }

    /// Leaves edits of the newer release in mid-life, for the older one to continue.
    pub(crate) async fn begin_while_held(&self, cluster: &Cluster, new: &Path) -> Result<()> {
        let cli = Cli::new(new, cluster, 2);
        cli.edit("held-edit").await?;
        for flag in ["held-rollout", "held-disable", "held-schedule"] {
            cli.run(&format!("flag create {flag}")).await?;
            cli.run(&format!("flag disable {flag}")).await?;
        }
        cli.request_rollout("held-rollout --guard converted")
            .await?;
        // It would start as soon as an older node leads.
        cli.run("rollout pause held-rollout").await?;
        cli.run("rollout cancel held-cancelled").await?;
        cli.run("flag target held-schedule tester --serve on --at +1d")
            .await
            .map(drop)
    }

    pub(crate) async fn continue_after_return(&self, cluster: &Cluster, old: &Path) -> Result<()> {
        let cli = Cli::new(old, cluster, 2);
        cli.run("rollout resume held-rollout").await?;
        let waiting = cli.run("rollout get held-rollout").await?;
        cli.await_first_step(waiting["key"].as_str().unwrap_or_default())
            .await?;
        for line in [
            "rollout advance held-rollout",
            "flag enable held-disable",
            "audit",
        ] {
            cli.run(line).await?;
        }
        let pending = cli.run("pending list --flag held-schedule").await?;
        if !pending.to_string().contains("tester") {
            return Err(Failure::during("a schedule was lost", pending));
        }
        let served = Assignments::read(cluster, 0).await?;
        served.check_shares("held-edit", [100, 30])?;
        served.check_shares("held-rollout", [STEPS[1]; 2])?;
        served.check_shares("held-cancelled", [0, 0])?;
        served.check_shares("held-disable", [100, 100])
    }

    pub(crate) async fn note_served(&mut self, cluster: &Cluster) -> Result<()> {
        self.served = Assignments::read(cluster, 0).await?;
        Ok(())
    }

    /// Takes the last step with the newer CLI. The timed rollout must have finished before.
    pub(crate) async fn finish(mut self, cluster: &Cluster, at: usize, new: &Path) -> Result<()> {
        self.cli = new.into();
        let cli = Cli::new(new, cluster, at);
        cli.run("flag enable early-disable").await?;
        self.edit_and_advance(cluster, at, Stage::Raised).await?;
        self.served.check_shares("early-disable", [100, 100])?;
        self.served.check_shares("gradual", [100, 100])
    }
}

/// Checks that a target or a rule for a team excludes a subject from a flag.
async fn check_exclusion(cluster: &Cluster, at: usize, flag: &str, team: &str) -> Result<()> {
    let subject = json!({"subject_key": "tester", "attributes": {"country": "DE", "team": team}});
    let path = format!("/v1/environments/rollouts/evaluate/{flag}");
    let result = send(cluster, at, Call::post(path, &subject)).await?;
    if result["variant"] != "off" || !result["bucket"].is_null() {
        return Err(Failure::during("an exclusion was lost", result));
    }
    Ok(())
}

fn check_awaits_upgrade(result: Result<()>) -> Result<()> {
    match result {
        Err(why) if why.to_string().contains("upgrade") => Ok(()),
        Err(why) => Err(why),
        Ok(()) => Err(Failure::new("a rollout was written below its level")),
    }
}

/// The CLI of one release, which knows the URL of only one node.
struct Cli<'a> {
    binary: &'a Path,
    cluster: &'a Cluster,
    at: usize,
}

impl<'a> Cli<'a> {
    fn new(binary: &'a Path, cluster: &'a Cluster, at: usize) -> Self {
        Self {
            binary,
            cluster,
            at,
        }
    }

    /// Launches a new flag.
    async fn edit(&self, flag: &str) -> Result<()> {
        self.run(&format!("flag create {flag}")).await?;
        self.add_rule(flag, "country in DE", "on").await?;
        self.run(&format!("flag rollout {flag} on=30")).await?;
        self.run(&format!("flag target {flag} tester --serve off"))
            .await?;
        self.run(&format!("flag enable {flag}")).await.map(drop)
    }

    async fn add_rule(&self, flag: &str, when: &str, serve: &str) -> Result<()> {
        self.run_with(&["rule", "add", flag, "--when", when, "--serve", serve])
            .await?;
        Ok(())
    }

    /// Takes the flag and further options, and returns the key of the rollout.
    async fn request_rollout(&self, rollout: &str) -> Result<String> {
        let steps = STEPS.map(|step| step.to_string()).join(",");
        let line = format!("rollout start {rollout} --steps {steps} --every 1d");
        let started = self.run(&line).await?;
        match started["pending"].as_str() {
            Some(key) => Ok(key.into()),
            None => Err(Failure::during("no rollout was started", started)),
        }
    }

    async fn start_rollout(&self, rollout: &str) -> Result<()> {
        let key = self.request_rollout(rollout).await?;
        self.await_first_step(&key).await
    }

    async fn await_first_step(&self, key: &str) -> Result<()> {
        let call = Call::get(format!("/v1/pending-changes/{key}"));
        let has_started = async || match send(self.cluster, self.at, call.clone()).await {
            Ok(change) if change["value"]["step"] == 1 => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until("the first step of a rollout", STEP_MAX, has_started).await
    }

    async fn run(&self, line: &str) -> Result<Value> {
        self.run_with(&Vec::from_iter(line.split(' '))).await
    }

    async fn run_with(&self, arguments: &[&str]) -> Result<Value> {
        let mut command = Command::new(self.binary);
        command
            .args(arguments)
            .args(["-o", "json"])
            .env_clear()
            .env("PENNON_URL", &self.cluster.urls()[self.at])
            .env("PENNON_ENV", "rollouts");
        let what = format!("`pennon {}` on n{}", arguments.join(" "), self.at + 1);
        let finished = tokio::task::spawn_blocking(move || command.output()).await;
        let output = finished.map_err(|why| Failure::during(&what, why))??;
        if !output.status.success() {
            return Err(Failure::during(&what, format!("{output:?}")));
        }
        serde_json::from_slice(&output.stdout).map_err(|why| Failure::during(&what, why))
    }
}
