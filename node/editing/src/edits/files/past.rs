//! Reads what became of an object after the version that its file names, from the pages of its history.

use pennon_client::api::{HistoryLine, HistoryPage, Replaced};
use pennon_evaluator::Version;
use pennon_raft_store::changes::fingerprint;
use serde_json::{Value, json};

use super::Applier;

/// What became of an object after the version that its file names.
#[derive(Clone, Debug, Default)]
pub struct Past {
    /// Its changes, from the newest.
    pub changes: Vec<HistoryLine>,
    /// Whether there were no others.
    pub is_whole: bool,
    /// What the object was at that version, if it had that version and that is retained.
    pub began_as: Option<Value>,
    /// If only hashes of that value are retained: the version, and the fingerprints of the object.
    pub began_like: Option<(u64, Vec<u32>)>,
    pub applier: Applier,
    /// Of a policy's flag. A rule that serves it is a block.
    pub off_variant: Option<String>,
}

impl Past {
    pub fn new(applier: Applier) -> Self {
        Self {
            applier,
            ..Self::default()
        }
    }

    #[must_use]
    pub fn with_off_variant(self, off_variant: Option<String>) -> Self {
        Self {
            off_variant,
            ..self
        }
    }

    /// The past of an object that is still at the version of its file.
    pub fn unchanged(value: Value) -> Self {
        Self {
            is_whole: true,
            began_as: Some(value),
            ..Self::default()
        }
    }

    /// Whether the page passes a version at which the object was not written. A kill switch may have been.
    pub fn skips(page: &HistoryPage, since: u64) -> bool {
        let lines = page.items.iter().chain(page.trimmed.iter().flatten());
        let mut versions = lines.map(|line| line.version.get());
        versions
            .find(|at| *at <= since)
            .is_some_and(|at| at < since)
    }

    /// Takes the next page, and returns whether that ends the reading. `was_disabled`: a kill switch was written at `since`.
    pub fn read(&mut self, page: HistoryPage, since: u64, was_disabled: bool) -> bool {
        let retained = page.items.len();
        let lines = page
            .items
            .into_iter()
            .chain(page.trimmed.into_iter().flatten());
        for (at, mut line) in lines
            .take_while(|line| line.values_omitted.is_none())
            .enumerate()
        {
            let version = line.version.get();
            if self.applier.is_rewound_by(&line, since) {
                // The export is newer than the backup, so what it has in addition counts as a committed edit.
                self.began_as = Some(line.value.unwrap_or_default());
                self.is_whole = true;
                return true;
            }
            // A trimmed line can stand for many applies. If only those follow the export, the files said its whole value.
            let covered = line.previous_version.map_or(0, Version::get)..version;
            if at >= retained && self.applier.has_made(&line) && covered.contains(&since) {
                self.began_as.clone_from(&line.value);
                self.is_whole = true;
                line.before = Replaced::NotRetained;
                self.changes.push(line);
                return true;
            }
            let is_first_older = version < since
                && self
                    .changes
                    .last()
                    .is_none_or(|newer| newer.version.get() > since);
            if version == since || is_first_older && was_disabled {
                self.began_as = line.value;
                self.is_whole = true;
                return true;
            }
            // A trimmed line that covers no versions has only its value.
            if covered.is_empty() && at >= retained {
                return true;
            }
            self.changes.push(line);
            if covered.contains(&since)
                && at >= retained
                && let Some(known) = &page.fingerprints
                && known.contains(&fingerprint(json!([since])))
            {
                self.began_like = Some((since, known.clone()));
                return true;
            }
        }
        false
    }

    /// After the last page: whether the changes reach back to `since`. `None` if there are none.
    pub fn reaches(&self, since: u64) -> Option<bool> {
        let before = self.changes.last()?.previous_version;
        Some(before.is_none_or(|before| before.get() == since))
    }
}
