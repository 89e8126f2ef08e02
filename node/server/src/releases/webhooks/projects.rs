//! Which lines of the history concern the projects of a webhook.

use std::io;

use pennon_evaluator::Version;
use pennon_raft_store::changes::Changes;
use pennon_raft_store::command::{Change, Kind, ObjectId};
use pennon_raft_store::machine::{Machine, project_in};
use pennon_raft_store::values::{PendingChange, StoredValue, Webhook};

/// Whether a change is of a flag or segment that is or was in one of the projects, or that one of their flags uses.
pub(super) fn selects(
    webhook: &Webhook,
    view: &Machine,
    changes: &Changes,
    change: &Change,
) -> io::Result<bool> {
    // Tokens are in no project, and a webhook gets them only if it asks for their group.
    if webhook.projects.is_empty() || change.object.kind() == Kind::Token {
        return Ok(true);
    }
    let selection = Selection {
        projects: &webhook.projects,
        view,
        changes,
        version: change.version,
    };
    if change.object.kind() != Kind::Pending {
        return selection.has(&change.object);
    }
    // A deleted pending change has no events.
    let Some(Ok(pending)) = change.value.as_deref().map(PendingChange::parse) else {
        return Ok(false);
    };
    for write in &pending.writes {
        if selection.is_wanted(write.value["project"].as_str()) {
            return Ok(true);
        }
    }
    for object in pending.objects() {
        if selection.has(&object)? {
            return Ok(true);
        }
    }
    Ok(false)
}

struct Selection<'a> {
    projects: &'a [String],
    view: &'a Machine,
    changes: &'a Changes,
    /// That of the change. Delivery can be days late, and a flag may have moved or gone since.
    version: Version,
}

impl Selection<'_> {
    fn is_wanted(&self, project: Option<&str>) -> bool {
        project.is_some_and(|name| self.projects.iter().any(|wanted| wanted == name))
    }

    fn has(&self, object: &ObjectId) -> io::Result<bool> {
        let owner = match object.kind() {
            Kind::Flag | Kind::Segment => object.clone(),
            Kind::Policy | Kind::Overlay | Kind::PartialKillSwitch => object.sibling(Kind::Flag),
            _ => return Ok(false),
        };
        if self.was_wanted(&owner)? {
            return Ok(true);
        }
        for environment in self.view.served_by(object) {
            for (policy, _) in self.view.dependents_of(&environment, object) {
                if self.was_wanted(&policy.sibling(Kind::Flag))? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn was_wanted(&self, owner: &ObjectId) -> io::Result<bool> {
        let projects = self.projects_of(owner)?;
        Ok(projects.iter().any(|name| self.is_wanted(Some(name))))
    }

    /// The projects of a flag or segment just before and just after the change.
    fn projects_of(&self, owner: &ObjectId) -> io::Result<Vec<String>> {
        let stored = self.view.object(owner);
        let is_unchanged = stored.is_some_and(|found| found.version < self.version);
        let then = match is_unchanged {
            true => None,
            false => self.changes.as_of(owner, self.version)?,
        };
        let Some(then) = then else {
            return Ok(Vec::from_iter(self.view.project_of(owner)));
        };
        let mut projects = Vec::from_iter(then.value.as_deref().and_then(project_in));
        if then.version == self.version
            && let Some(before) = self.changes.replaced_by(&then)?
        {
            projects.extend(before.value.as_deref().and_then(project_in));
        }
        Ok(projects)
    }
}
