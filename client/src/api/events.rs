//! Exposures and outcomes as one stream, and the state of their storage.

api_types! {
    /// An outcome (with `metric`) or an exposure (with `flag` and `variant`).
    struct Event {
        /// Exposures with the same id are counted once, and so are outcomes with the same id and metric.
        id: String [pattern("^[A-Za-z0-9._:-]{1,64}$")],
        /// Optional in requests.
        r#type?: String [extend("enum" = ["exposure", "outcome"])],
        /// The subject.
        subject_key: String [length(min = 1, max = 1_024)],
        /// The time in RFC 3339, at most five minutes ahead. Default: the node's time.
        at?: String,
        /// The name of an outcome: the key of a metric, or the event that metrics read.
        metric?: String,
        /// Required by sum metrics and those with `above`, and ignored by the others.
        value?: f64,
        /// The flag of an exposure.
        flag?: String,
        /// The variant of an exposure.
        variant?: String,
        /// The version of the evaluated snapshot. Default: one of the phase at its time.
        version?: u64,
        /// The experiment that assigned the variant.
        experiment?: String,
        /// The value that the experiment bucketed by, if that is not the subject key.
        unit?: String [length(min = 1, max = 1_024)],
        /// The values of the up to three attributes that the experiment declares for breakdowns, each of at most 64 bytes.
        /// Of an outcome: any attributes. Only the strings, numbers and booleans that a metric's filter or an experiment's
        /// unit names are stored, as text.
        attributes?: std::collections::BTreeMap<String, String> as "serde_json::Map<String, serde_json::Value>",
    }

    /// A batch of events.
    struct Events {
        /// Each is accepted or rejected on its own.
        events: Vec<Event> [length(max = 1_000)],
    }

    /// A page of events. An event can repeat; its earliest time holds.
    struct EventList {
        /// In the order this node received them.
        items: Vec<Event>,
        /// The `after` cursor of the next page. It is valid on every node.
        next: String,
        /// Whether more events are available now.
        more: bool,
        /// Whether unread events were evicted since the cursor was issued.
        gap: bool,
        /// True if this node may not have all accepted events yet. They follow after `next`.
        behind?: bool,
        /// The spans of time of which the cluster may have lost events.
        losses?: Vec<String>,
    }

    /// The events of an environment on one node.
    struct EventStatus {
        /// The number of stored events.
        retained: u64,
        /// The number of events that retention has removed.
        evicted: u64,
        /// The maximum number of stored events.
        max_events: u64,
        /// The age from which events are evicted.
        days: u64,
        /// The sinks that receive the environment.
        sinks: Vec<SinkStatus>,
        /// Actual or imminent loss of events, and what to do.
        warnings: Vec<String>,
        /// The code of each warning, in the same order. Absent if there is none.
        warning_codes?: Vec<String>,
    }

    /// The delivery of an environment's events to a sink.
    struct SinkStatus {
        /// The sink.
        name: String,
        /// The number of events that are not known to be delivered.
        lag: u64,
        /// For how long events have waited without any progress.
        stalled_seconds: u64,
        /// Whether events were evicted before they were delivered.
        gap: bool,
        /// When the sink was last found to have lost events, for any reason, in Unix milliseconds.
        last_gap_ms?: u64,
        /// The number of events that were skipped because they exceed the Kafka topic's size limit.
        oversized?: u64,
        /// The number of delivered events that the ClickHouse table lacks, and that will be sent again.
        missing?: u64,
        /// True if there are several ClickHouse servers, and the table is not replicated between them.
        unreplicated?: bool,
        /// Why the last attempt failed. Only the leader knows.
        error?: String,
    }
}
