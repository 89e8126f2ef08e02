//! The node's plan for `pennon sync`, in the form that is drawn and written.

use pennon_client::Version;
use pennon_client::api::SyncPlan;
use pennon_editing::compact::Compact;
use pennon_raft_store::command::ObjectId;

use super::{Difference, Plan};
use crate::commands::repository::cluster::Held;
use crate::commands::repository::files::Files;
use crate::commands::repository::records;
use crate::failure::Failure;
use crate::output::terminal::shown;
use crate::remote::connection::Asking;
use crate::remote::documents::id_of;

impl Plan {
    pub(in crate::commands::repository) fn synced(
        asking: &Asking,
        name: &str,
        files: &Files,
        planned: SyncPlan,
    ) -> Result<Self, Failure> {
        let ids = |names: &[_]| {
            names
                .iter()
                .map(id_of)
                .collect::<Result<Vec<ObjectId>, _>>()
        };
        let selected = planned.selected.as_deref().map(ids).transpose()?;
        let mut plan = Plan {
            directory: Some(name.into()),
            same: planned.same,
            without_file: ids(&planned.without_file)?,
            kept: planned.kept,
            base: Some(planned.base),
            is_partial: selected.is_some(),
            cancelled: Some(Vec::new()),
            records: records::by_object(planned.records)?,
            ..Plan::default()
        };
        plan.only_there = plan.without_file.len();
        let selected = selected.unwrap_or_else(|| files.objects.keys().cloned().collect());
        plan.files = selected.into_iter().map(|object| (object, 0)).collect();
        for one in &planned.conflicts {
            plan.not_applied
                .push(format!("{}: {}", id_of(&one.object)?, one.text));
        }
        for one in planned.objects {
            let object = id_of(&one.object)?;
            let path = files.objects.get(&object).map(|file| file.path.clone());
            let now = one.version.map(Version::get).zip(one.before);
            let now = now.map(|(version, value)| Held {
                version,
                value: value.into(),
            });
            let mut difference =
                Difference::new(object, path, now, one.after.map(Compact::from), 0);
            difference.warnings = Some(one.warnings);
            plan.differences.push(difference);
        }
        for note in &planned.notes {
            asking.terminal.note(shown(&format!("note: {note}")));
        }
        Ok(plan)
    }
}
