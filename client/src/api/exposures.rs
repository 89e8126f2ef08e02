//! Exposure events and counts.

#[cfg(feature = "schema")]
use super::schema;

api_types! {
    /// A record that a subject saw a variant.
    struct Exposure {
        /// A unique id. A copy is counted once; the same id with other contents is rejected.
        id: String [pattern("^[A-Za-z0-9._:-]{1,64}$")],
        /// The flag.
        flag: String as "schema::Key",
        /// The variant.
        variant: String [length(min = 1)],
        /// The subject.
        subject_key: String [length(min = 1, max = 1_024)],
        /// The version of the snapshot that was evaluated.
        version: u64 as "schema::Version",
        /// The experiment that assigned the variant.
        experiment?: String [length(min = 1)],
        /// The time in RFC 3339. Other text is stored as sent, and the node's time is used for results.
        at?: String,
    }

    /// An exposure in a node's log.
    struct StoredExposure {
        /// The `after` cursor that continues after this event.
        cursor: String,
        /// The event.
        #[serde(flatten)]
        event: Exposure,
    }

    /// A page of exposures.
    struct ExposureList {
        /// In the order this node received them.
        items: Vec<StoredExposure>,
        /// The `after` cursor of the next page, even if that is still empty.
        next: String,
        /// Whether more events are available now.
        more: bool,
        /// Present and true if unread events were evicted since the cursor was issued.
        gap?: bool,
    }

    /// The result of uploading exposures.
    struct ExposuresTaken {
        /// The number of new events.
        accepted: u64,
        /// The number of events that were already stored.
        duplicate: u64,
        /// The number of permanently rejected events.
        rejected: u64,
        /// One per event, in request order.
        results: Vec<ExposureResult>,
        /// Only from `checkEvents`: the names of the outcomes without a value that a sum, or a metric with `above`, reads.
        missing_values?: Vec<String>,
        /// Only for a request without events: the attributes that outcomes keep here. A client need not send any other.
        outcome_attributes?: Vec<String>,
    }

    /// The result for one event.
    struct ExposureResult {
        /// The id as sent, or empty.
        id: String,
        /// Accepted and duplicate events count once; rejected events never count.
        outcome: String [extend("enum" = ["accepted", "duplicate", "rejected"])],
        /// Why it was rejected.
        detail?: String,
        /// The code of the rejection, such as `unknown-metric`. Later releases may add codes.
        code?: String,
        /// The time that a duplicate outcome keeps, if `at` was another one.
        recorded_at?: String,
    }

    /// What a web page, or another caller without rules, read and tracked for one context.
    struct PageReport {
        /// The OpenFeature context.
        context: serde_json::Map<String, serde_json::Value>,
        /// First reads of flags, and outcomes. At most 1,000.
        #[serde(default)]
        events: Vec<PageEvent>,
        /// Reads since the last report. Flags and variants that the caller cannot see are ignored.
        #[serde(default)]
        counts: Vec<super::UsageCount>,
        /// What this visitor read under other subject keys, such as before a login. At most 1,000.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        earlier_reads: Vec<EarlierRead>,
    }

    /// A read under another subject key. It counts for the report's key too, in experiments where both contexts have the same unit.
    struct EarlierRead {
        /// Up to 48 letters, digits and `_:-`. A retry has the same id.
        id: String,
        /// How long before this request it happened.
        ago_ms: u64,
        /// The OpenFeature context of the read.
        context: serde_json::Map<String, serde_json::Value>,
        /// The flag that was read.
        flag: String,
        /// The variant that it gave.
        variant: String,
        /// The `experiment` in the result's metadata.
        experiment?: String,
        /// The `Pennon-Version` header of the evaluation.
        version: u64 as "schema::Version",
    }

    /// The first read of a flag's variant, or an outcome.
    struct PageEvent {
        /// Up to 48 letters, digits and `_:-`. A retry has the same id.
        id: String,
        /// How long before this request it happened. The default is 0.
        #[serde(default)]
        ago_ms: u64,
        /// The flag that was read.
        flag?: String,
        /// The variant that the page got.
        variant?: String,
        /// The name of the outcome.
        metric?: String,
        /// Its value.
        value?: f64,
        /// Its attributes. The units of experiments are also taken from the context.
        attributes?: serde_json::Map<String, serde_json::Value>,
    }

    /// The result of a page's report.
    struct PageReportResult {
        /// The events that will never count.
        rejected: Vec<ExposureResult>,
        /// True, with status 202, if a relay has queued the others for `Prefer: respond-async`.
        queued?: bool,
        /// Unless it was queued: the attributes that outcomes keep here. A client need not send any other.
        outcome_attributes?: Vec<String>,
    }

    /// Total exposures per variant.
    struct ExposureCounts {
        /// The environment.
        environment: String as "schema::Key",
        /// One per flag, variant and experiment.
        items: Vec<ExposureCount>,
    }

    /// Total exposures of one variant.
    struct ExposureCount {
        /// The flag.
        #[serde(default)]
        flag: String as "schema::Key",
        /// The variant.
        variant: String,
        /// The number of distinct events.
        count: u64,
        /// The experiment that assigned the variant.
        experiment?: String,
    }
}
