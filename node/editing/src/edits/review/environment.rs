//! Creates an environment as a copy of another, and deletes one with all that it has.

use pennon_client::api;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::{Kind, ObjectId, Origin};
use pennon_raft_store::plan::Request;
use serde_json::{Value, json};

use super::Editor;
use crate::edits::import::keep_record;
use crate::edits::{EditError, Edited, invalid, promote};
use crate::present::words::counted;
use crate::stored;
use crate::warnings::Naming;

impl Editor {
    /// Promotes every policy and segment to a new environment, which has the default settings.
    pub fn copy_environment(
        &self,
        edit: &api::CopyEnvironmentEdit,
    ) -> Result<api::Preview, EditError> {
        let target = self.object(Kind::Environment, None, &edit.to)?;
        let to = EnvironmentKey::try_from(edit.to.as_str()).map_err(invalid)?;
        let from = EnvironmentKey::try_from(edit.from.as_str()).map_err(invalid)?;
        let source = ObjectId::environment_object(from.shared());
        if !self.caller.may_see(&source) {
            return Err(EditError::Unreadable(source)); // I12
        }
        self.check_exists(&source)?;
        if self.view.object(&target).is_some() {
            return Err(EditError::Conflict(target, "already exists"));
        }
        let mut edited = Edited::default();
        edited.values.push(match edit.preview {
            Some(true) => (target, json!({"preview": true})),
            _ => (target, json!({})),
        });
        for (segment, _) in self.view.objects(Kind::Segment, Some(&from), None) {
            let mut value = stored::value(&self.view, segment);
            keep_record(&mut value, &Value::Null);
            edited
                .values
                .push((ObjectId::segment(to.clone(), segment.key()), value));
        }
        for (policy, _) in self.view.objects(Kind::Policy, Some(&from), None) {
            promote::copy_policy(self, policy, &to, false, &mut edited)?;
        }
        let summary = format!("Create {to} with {} from {from}", contents(&edited));
        self.review_whole(edited, summary)
    }

    pub fn delete_environment(
        &self,
        edit: &api::DeleteEnvironmentEdit,
    ) -> Result<api::Preview, EditError> {
        let target = self.object(Kind::Environment, None, &edit.environment)?;
        let key = EnvironmentKey::try_from(edit.environment.as_str()).map_err(invalid)?;
        self.check_exists(&target)?;
        let mut obstacles = Vec::new();
        if stored::value(&self.view, &target)["protected"] == true {
            obstacles.push(format!("{key} is protected; turn that setting off first"));
        }
        for (id, change) in self.view.unfinished() {
            let guard = ObjectId::experiment(key.clone(), change.experiment_name(false));
            if change.state.is_open()
                && change.rollout.is_some()
                && self.view.object(&guard).is_some()
                && self.caller.may_see_pending(&self.view, id)
            {
                obstacles.push(format!(
                    "the guarded rollout {id} is running; cancel it first"
                ));
            }
        }
        if !obstacles.is_empty() {
            return Err(invalid(obstacles.join(", and ")));
        }
        let mut edited = Edited::default();
        for kind in [Kind::Experiment, Kind::Policy, Kind::Segment] {
            for (object, _) in self.view.objects(kind, Some(&key), None) {
                self.check_access(object)?;
                edited.values.push((object.clone(), Value::Null));
            }
        }
        let summary = format!("Delete {key} with {}", contents(&edited));
        let retentions = self.view.objects(Kind::Retention, None, None);
        let own = retentions.filter(|(object, _)| object.key() == key.as_str());
        edited
            .values
            .extend(own.map(|(object, _)| (object.clone(), Value::Null)));
        edited.values.push((target, Value::Null));
        self.review_whole(edited, summary)
    }

    /// A diff of each object would hide the warnings, and no subject has a result on both sides to compare.
    fn review_whole(
        &self,
        Edited { values, notes }: Edited,
        summary: String,
    ) -> Result<api::Preview, EditError> {
        let (changes, writes) = values
            .into_iter()
            .map(|(object, value)| self.change(object, value))
            .unzip();
        let mut preview = build!(api::Preview {
            summary: Some(summary),
            warnings: notes,
            changes
        });
        let request = Request::new(writes, Origin::new("preview", None));
        self.check_projects(&request)?;
        if self.deferral.waits() {
            preview = self.review_deferred(preview, request)?;
            (preview.diffs, preview.effects, preview.movers) = Default::default();
            preview.effects_total = 0;
        } else {
            self.run(request, Naming::Object, &mut preview)?;
        }
        Ok(preview)
    }
}

fn contents(edited: &Edited) -> String {
    let count = |kind| {
        edited
            .values
            .iter()
            .filter(|(object, _)| object.kind() == kind)
            .count()
    };
    let experiments = match count(Kind::Experiment) {
        0 => String::new(),
        some => format!(", {}", counted(some, "experiment")),
    };
    format!(
        "{}{experiments} and the targeting of {}",
        counted(count(Kind::Segment), "segment"),
        counted(count(Kind::Policy), "flag")
    )
}
