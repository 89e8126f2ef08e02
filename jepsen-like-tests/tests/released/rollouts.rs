//! Every open rollout of the archives advances, finishes and cancels with the subjects that 0.7.0 gave its variant.
//!
//! `compat/rollouts.tar.gz` has those subjects, from these tests with `PENNON_BIN` of 0.7.0 and the
//! folder `PENNON_RECORD_ROLLOUTS`.

use std::collections::BTreeMap;
use std::time::Duration;

use jepsen_like_tests::http1::Call;
use serde_json::{Value, json};

use super::mid_life::served_to;
use super::three_nodes::{HELD, ThreeNodes};
use super::{Released, common, v0_2, v0_3, v0_4, v0_5, v0_6, v0_7};

const SUBJECTS: usize = 200;

/// For each flag and stage, such as "guarded at step 3", the numbers of the subjects that get the rollout's variant.
type Stages = BTreeMap<String, Vec<usize>>;

struct Rollout {
    key: String,
    flag: String,
    variant: Value,
    /// The number of the step to 100%.
    last_step: u64,
    interval: Duration,
    has_query_guard: bool,
    has_canary: bool,
}

impl Rollout {
    fn path(&self) -> String {
        format!("/v1/pending-changes/{}", self.key)
    }

    async fn change(&self, released: &Released) -> Value {
        released.get(&self.path()).await["value"].take()
    }

    async fn step(&self, released: &Released) -> u64 {
        self.change(released).await["step"].as_u64().unwrap()
    }

    async fn await_step(&self, released: &Released, step: u64) {
        let is_there = |change: &Value| change["value"]["step"] == step;
        released.get_when(&self.path(), is_there).await;
    }
}

async fn post(released: &Released, path: String) {
    let call = Call::new(http::Method::POST, &path);
    let answer = released.send("token", call).await;
    assert!(answer.status.is_success(), "{path}: {}", answer.shown());
}

/// The rollouts that are scheduled, running, paused or suspended.
async fn open_rollouts(released: &Released) -> Vec<Rollout> {
    released.await_raise().await;
    let page = released.get("/v1/pending-changes?limit=1000").await;
    let mut rollouts = Vec::new();
    for item in page["items"].as_array().unwrap() {
        let change = &item["value"];
        let plan = &change["rollout"];
        let state = change["state"].as_str().unwrap();
        if !plan.is_object() || !matches!(state, "active" | "paused" | "suspended") {
            continue;
        }
        rollouts.push(Rollout {
            key: item["key"].as_str().unwrap().into(),
            flag: change["writes"][0]["key"].as_str().unwrap().into(),
            variant: plan["variant"].clone(),
            last_step: plan["steps"].as_array().unwrap().len() as u64,
            interval: Duration::from_secs(plan["every_seconds"].as_u64().unwrap()),
            has_query_guard: plan.to_string().contains(r#""query":"#),
            has_canary: !plan["canary"].is_null(),
        });
    }
    assert!(!rollouts.is_empty());
    rollouts
}

/// Adds who gets the variant now, for each of these rollouts under the name of its stage.
async fn note(released: &Released, stages: &mut Stages, reached: Vec<(&Rollout, String)>) {
    let mut subjects = Vec::new();
    for number in 0..SUBJECTS {
        let country = ["DE", "FR"][number % 2];
        let attributes = json!({"country": country, "org": format!("org-{}", number / 3)});
        subjects.push(json!({"subject_key": format!("user-{number}"), "attributes": attributes}));
    }
    let served = served_to(released, &subjects).await;
    for (rollout, stage) in reached {
        // A flag whose scheduled rollout would write its first policy is not evaluated.
        let variants = served.get(&rollout.flag).into_iter().flatten().enumerate();
        let reached = variants.filter(|(_, variant)| **variant == rollout.variant);
        let numbers = reached.map(|(number, _)| number).collect();
        stages.insert(format!("{} {stage}", rollout.flag), numbers);
    }
}

async fn note_all(released: &Released, stages: &mut Stages, rollouts: &[Rollout], stage: &str) {
    let reached = rollouts.iter().map(|rollout| (rollout, stage.to_owned()));
    note(released, stages, reached.collect()).await;
}

/// Takes the next step, after whatever a user must do first.
async fn advance(released: &Released, rollout: &Rollout, step: u64) {
    let flag = format!("/v1/environments/compat/flags/{}", rollout.flag);
    let change = rollout.change(released).await;
    if change["state"] == "suspended" {
        post(released, format!("{flag}:enable")).await;
    }
    // A paused rollout stays so, because one with a short interval would take steps by itself.
    let stays_paused = change["state"] == "paused" && step > 0;
    if change["state"] != "active" && !stays_paused {
        post(released, format!("{}:resume", rollout.path())).await;
    }
    match step {
        0 => released.run(&format!("pending move {} --at +2s", rollout.key)),
        _ => post(released, format!("{flag}:advance")).await,
    }
}

async fn advance_and_finish(released: &mut Released) -> Stages {
    let mut rollouts = open_rollouts(released).await;
    let mut stages = Stages::new();
    note_all(released, &mut stages, &rollouts, "as stored").await;
    loop {
        let mut advanced = Vec::new();
        for rollout in &rollouts {
            let step = rollout.step(released).await;
            if step < rollout.last_step {
                advance(released, rollout, step).await;
                advanced.push((rollout, step + 1));
            }
        }
        if advanced.is_empty() {
            break;
        }
        let mut reached = Vec::new();
        for (rollout, step) in advanced {
            rollout.await_step(released, step).await;
            reached.push((rollout, format!("at step {step}")));
        }
        note(released, &mut stages, reached).await;
    }

    for rollout in &rollouts {
        let change = rollout.change(released).await;
        if change["state"] == "paused" {
            post(released, format!("{}:resume", rollout.path())).await;
        }
        // Without Prometheus, a query guard is blind, and would hold the last step for good.
        if rollout.has_query_guard && change["state"] != "applied" {
            released.run(&format!(
                "rollout cancel {} --env compat --keep",
                rollout.flag
            ));
        }
        // The hosts of a canary are gone, so it would hold the last step too.
        if rollout.has_canary && rollout.change(released).await["state"] != "applied" {
            released.run(&format!("rollout advance {} --env compat", rollout.flag));
        }
    }
    // Guards watch the last step for one more interval.
    rollouts.sort_by_key(|rollout| rollout.interval);
    for rollout in &rollouts {
        released.set_clock(rollout.interval + Duration::from_secs(10 * 60));
        let has_finished = |change: &Value| change["value"]["state"] == "applied";
        released.get_when(&rollout.path(), has_finished).await;
    }
    note_all(released, &mut stages, &rollouts, "finished").await;
    released.assert_self_check_passes().await;
    stages
}

async fn cancel(released: &Released) -> Stages {
    let rollouts = open_rollouts(released).await;
    for rollout in &rollouts {
        post(released, format!("{}:cancel", rollout.path())).await;
    }
    let mut stages = Stages::new();
    note_all(released, &mut stages, &rollouts, "cancelled").await;
    released.assert_self_check_passes().await;
    stages
}

fn assert_recorded(name: &str, stages: &Stages) {
    let file = format!("{name}.json");
    if let Some(folder) = std::env::var_os("PENNON_RECORD_ROLLOUTS") {
        let path = std::path::Path::new(&folder).join(&file);
        return std::fs::write(path, serde_json::to_string(stages).unwrap()).unwrap();
    }
    let recorded = Released::unpack("rollouts").text(&file);
    let recorded: Stages = serde_json::from_str(&recorded).unwrap();
    assert_eq!(
        Vec::from_iter(stages.keys()),
        Vec::from_iter(recorded.keys())
    );
    for (stage, subjects) in stages {
        assert_eq!(*subjects, recorded[stage], "{name}: {stage}");
    }
}

async fn open_folder(commit: &'static str, folder: &str) -> Released {
    if folder == "data" {
        return common::open(commit).await;
    }
    let mut released = Released::unpack_cluster(commit, folder);
    released.serve(&format!("{folder}/data")).await;
    released
}

async fn assert_continues(commit: &'static str, folder: &str) {
    let mut stages = cancel(&open_folder(commit, folder).await).await;
    stages.extend(advance_and_finish(&mut open_folder(commit, folder).await).await);
    assert_recorded(&format!("{commit}-{folder}"), &stages);
}

/// The module `mid_life` continues the rollouts of the folder `mid-life`, and compares them with their own release.
macro_rules! tests {
    ($($name:ident: $commit:expr, $folder:literal;)+) => {$(
        #[tokio::test]
        #[ignore = "slow"]
        async fn $name() {
            assert_continues($commit, $folder).await;
        }
    )+};
}

tests! {
    those_of_0_2: v0_2::COMMIT, "data";
    those_of_0_3: v0_3::COMMIT, "data";
    those_of_0_4: v0_4::COMMIT, "data";
    those_of_0_5: v0_5::COMMIT, "data";
    those_of_0_6: v0_6::COMMIT, "data";
    those_of_0_7: v0_7::COMMIT, "data";
    those_of_0_7_at_every_kind_of_step: v0_7::COMMIT, "steps";
}

#[tokio::test]
#[ignore = "slow"]
async fn those_of_0_7_held_at_level_14() {
    let mut stages = cancel(&ThreeNodes::open(HELD).await.released).await;
    stages.extend(advance_and_finish(&mut ThreeNodes::open(HELD).await.released).await);
    assert_recorded(HELD, &stages);
}
