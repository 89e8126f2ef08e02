//! Names the services that get an experiment's flag in bulk, when its results lack subjects.

use std::time::Duration;

use pennon_client::api::ExperimentResults;
use pennon_editing::present::words::some_of;
use pennon_evaluator::Code;
use pennon_fleet::usage::Selection;

use super::results_job::ResultsJob;

/// Results do not wait long for a member that does not answer.
const GATHER_MAX: Duration = Duration::from_secs(1);
const NAMED_MAX: usize = 5;

impl ResultsJob {
    pub(super) async fn warn_of_bulk_readers(&self, results: &mut ExperimentResults) {
        let has_subjects = results.variants.iter().any(|one| one.subjects > 0);
        let codes = results.warning_codes.as_deref().unwrap_or_default();
        let blames_keys = |code: &String| code == Code::UnmatchedOutcomes.as_str();
        if has_subjects && !codes.iter().any(blames_keys) {
            return;
        }
        let services = self.bulk_readers().await;
        if services.is_empty() {
            return;
        }
        // Without any exposure, no outcome can match, whatever its key is.
        if !has_subjects {
            let codes = results.warning_codes.take().unwrap_or_default();
            let messages = std::mem::take(&mut results.warnings);
            debug_assert_eq!(codes.len(), messages.len());
            let others = codes.into_iter().zip(messages);
            let (codes, messages) = others.filter(|(code, _)| !blames_keys(code)).unzip();
            results.warning_codes = Some(codes);
            results.warnings = messages;
        }
        results.warn(Code::BulkReaders.warning(format!(
            "{} read all flags at once during this test; that records no exposure, \
             unless the request has the header Pennon-Record: assigned, \
             or {} is also read by its key",
            some_of(&services, NAMED_MAX),
            self.config.flag
        )));
    }

    async fn bulk_readers(&self) -> Vec<String> {
        let phase = &self.config.phases[self.at];
        let Some(environment) = self.object.environment() else {
            return Vec::new();
        };
        if phase.ended_ms.is_some() {
            return Vec::new();
        }
        let selection = Selection {
            flags: Some([].into()),
            ..Selection::since(phase.started_ms)
        };
        let usage = self.core.usage.gather(environment, selection, GATHER_MAX);
        let usage = usage.await;
        let mut services = usage.unrestricted_bulk_readers();
        for read in usage.bulk_reads(&self.view, environment) {
            if read.flags.contains(self.config.flag.as_str()) {
                services.extend(read.services);
            }
        }
        Vec::from_iter(services.into_keys().map(String::from))
    }
}
