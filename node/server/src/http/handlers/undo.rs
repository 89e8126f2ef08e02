//! What the preview of an undo reads from the history.

use pennon_client::api;
use pennon_cluster::auth::Caller;
use pennon_editing::earlier::Earlier;
use pennon_editing::edits::EditError;
use pennon_editing::edits::review::Editor;
use pennon_evaluator::Version;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::Change;

use super::history;
use crate::core::Core;
use crate::http::framework::problem::Problem;

#[derive(Clone)]
pub(super) enum Undo {
    /// With the selected changes, and what each replaced.
    Version(api::UndoEdit, Vec<(Change, api::Replaced)>),
    /// With the environment before the period, and the parts of it that are no longer retained.
    Period(api::UndoSinceEdit, Earlier, Vec<Warning>),
}

impl Undo {
    pub(super) fn review(self, editor: &mut Editor) -> Result<api::Preview, EditError> {
        match self {
            Self::Version(edit, changes) => editor.undo(&edit, changes),
            Self::Period(edit, earlier, gaps) => {
                let mut preview = editor.undo_since(&earlier, &edit)?;
                preview.incomplete = (!gaps.is_empty()).then_some(true);
                preview.warnings.extend(gaps);
                Ok(preview)
            }
        }
    }
}

/// The selected changes of a version, with what each replaced.
pub(super) async fn changes_at(
    core: &Core,
    caller: Caller,
    undo: api::UndoEdit,
) -> Result<Vec<(Change, api::Replaced)>, Problem> {
    let end = Version::new(undo.version.saturating_add(1));
    let is_selected = move |change: &Change| {
        let object = &change.object;
        let environment = object.environment().map(ToString::to_string);
        change.version.get() == undo.version
            && caller.may_see(object) // I12
            && undo.key.as_ref().is_none_or(|key| key == object.key())
            && (undo.environment.is_none() || undo.environment == environment)
    };
    let found = core.consult(move |changes| {
        let selected = changes.latest(end, 1)?.into_iter().filter(is_selected);
        let with_before = selected.map(|change| {
            let before = history::before(&change, changes.replaced_by(&change)?.as_ref());
            Ok((change, before))
        });
        with_before.collect()
    });
    found.await.map_err(|why| Problem::unread(&why))
}
