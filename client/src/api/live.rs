//! What applications report about a change that is not written yet.

api_types! {
    /// The counts of a live review so far. It runs while the request is repeated at least every five seconds.
    struct LiveReview {
        /// Identifies the change and its inputs. A write with `reviewed` set to it fails if they differ.
        fingerprint: String,
        /// Those in which the change alters a flag.
        environments: Vec<LiveEnvironment>,
    }

    /// A live review in one environment.
    struct LiveEnvironment {
        /// The environment.
        environment: String,
        /// `running`; `ended` after the longest duration; `busy` while too many reviews run; or `unavailable`.
        state: String,
        /// Why it is not running.
        reason?: String,
        /// For how long reads have been counted.
        seconds: u64,
        /// The changed flags and their dependents; at most 1,000, of which reads are counted for at most 100.
        flags: Vec<LiveFlag>,
        /// The number of further flags. No reads are counted for them, and none has a larger `general_percent`.
        more_flags?: usize,
        /// The nodes whose counts are missing.
        missing_members: Vec<String>,
    }

    /// One flag of a live review.
    struct LiveFlag {
        /// The flag.
        flag: String,
        /// Whether a gate judges it. It does not if the changed flag is off afterwards.
        gated: bool,
        /// Of a gated flag: the share of subjects who move without needing any attribute. It needs no reads.
        general_percent?: f64,
        /// Whether rules on attributes may exempt subjects from that.
        has_rules?: bool,
        /// Why no reads are counted for this flag, although the review runs. Its `usage` is then `unknown`.
        unjudged?: String,
        /// When a new rule begins to match because of `$now`, in RFC 3339. Only `future=true` counts that rule.
        starts_at?: String,
        /// Of a flag that is new here: the variant without the feature, which probably equals the callers' default.
        initial_variant?: String,
        /// The services that have read it within a day, or during the review.
        services: Vec<LiveService>,
        /// If no service is known to read it: `new`, `unused`, `prerequisite` or `unknown`.
        usage?: String,
        /// The same in a sentence.
        summary?: String,
    }

    /// The reads of one flag by one service.
    struct LiveService {
        /// The service.
        service: String,
        /// Whether these are reads of all flags at once.
        bulk: bool,
        /// Whether a gate judges this line.
        gated: bool,
        /// The reads that were compared.
        reads: u64,
        /// The processes that compared them. Zero if a node or relay evaluates for the service.
        processes: u64,
        /// The share of reads whose variant or value changes. Omitted without reads.
        moved_percent?: f64,
        /// The largest first.
        results: Vec<LiveResult>,
        /// What new or changed rules could not use; the most frequent first.
        attributes: Vec<LiveAttribute>,
        /// Whether it runs, and none of its processes can take part.
        not_covered: bool,
        /// All of this in a sentence.
        summary: String,
        /// The parts that `summary` joins.
        clauses?: Vec<String>,
    }

    /// The reads that go from one variant to another, or keep one. Null is the caller's default.
    struct LiveResult {
        /// Now.
        before: Option<String>,
        /// After the change.
        after: Option<String>,
        /// Whether the variant or its value changes.
        moved: bool,
        /// The reads that were compared.
        reads: u64,
        /// Their share of the service's reads, corrected for sampling.
        percent: f64,
    }

    /// An attribute that a rule could not use.
    struct LiveAttribute {
        /// Its name.
        name: String,
        /// Whether subjects lack it. Otherwise it has the wrong type.
        missing: bool,
        /// Such as `rule 2` or `segment beta`.
        needed_by: String,
        /// If no stored rule uses it, a similar attribute that some do.
        nearest?: String,
        /// The reads that were compared.
        reads: u64,
        /// Their share of the service's reads, corrected for sampling.
        percent: f64,
    }
}
