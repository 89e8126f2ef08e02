//! Which flags are in use, and which clients are connected.

api_types! {
    /// What a client evaluated since its last report.
    struct UsageReport {
        /// Flag keys. Unknown ones are ignored.
        flags: Vec<String>,
        /// In place of `flags`.
        counts?: Vec<UsageCount>,
        /// How many reads may be missing from this report and earlier ones.
        lost?: u64,
        /// The client's id.
        client?: String,
        /// Whether this is its last report.
        closing?: bool,
        /// The counts of live reviews, as the stream protocol defines them. Such a report has no others.
        proposals?: Vec<serde_json::Value>,
    }

    /// How often a flag had one result.
    struct UsageCount {
        /// Empty for a bulk read.
        flag: String,
        /// `variant`, `default`, `not_found`, `wrong_type`, `missing_attribute`, `wrong_attribute_type` or `bulk`.
        result: String,
        /// The variant or the attribute.
        name?: String,
        /// The caller's default, if it read a boolean.
        default?: bool,
        /// The number of reads.
        count: u64,
    }

    /// The default in the code of one service.
    struct ServiceDefault {
        /// The service.
        service: String,
        /// Both, if its reads differ.
        values: Vec<bool>,
    }

    /// The evaluations of one flag in one environment.
    struct FlagTraffic {
        /// The flag.
        flag: String,
        /// The environment.
        environment: String,
        /// When the first bucket begins.
        start: String,
        /// The length of a bucket: a minute for a period of up to three hours, otherwise an hour.
        step_seconds: u64,
        /// One for each result that occurred.
        series: Vec<ResultSeries>,
        /// The services that read it in the period, or read all flags.
        readers: Vec<ServiceReads>,
        /// The defaults of the services that read it as a boolean, and report them.
        defaults?: Vec<ServiceDefault>,
        /// The changes of the flag and its policy in the period, oldest first; at most 100 of each.
        changes: Vec<super::LastChange>,
        /// Why the counts may be too low.
        gaps: Vec<String>,
    }

    /// How often a flag had one result, over time.
    struct ResultSeries {
        /// As in a usage report. The two about attributes are counted beside another result.
        result: String,
        /// The variant or the attribute.
        name?: String,
        /// The sum of `counts`.
        total: u64,
        /// When the first bucket with a read begins.
        first_at: String,
        /// By bucket, at the time when a node received the report.
        counts: Vec<u64>,
    }

    /// How often one service got one result.
    struct ServiceReads {
        /// The service, or the token of a caller that names none.
        service: String,
        /// As in a usage report.
        result: String,
        /// The variant or the attribute.
        name?: String,
        /// A running total, which can include reads before the period.
        count: u64,
        /// When a node last received such a count.
        last_at: String,
    }

    /// A flag that a service does not find or reads with the wrong type, or a rule whose attribute it does not supply.
    struct Mistake {
        /// The key that it asked for.
        flag: String,
        /// Whether there is such a flag.
        exists: bool,
        /// True if pages asked for it, and it is hidden from browsers.
        is_hidden?: bool,
        /// The most similar key, if there is no such flag.
        nearest?: String,
        /// With a missing attribute: how many other flags the service evaluates without it. `reads` includes those.
        other_flags?: usize,
        /// With a missing attribute that a rule compares: the command that marks it as optional there, and changes no result.
        if_optional?: String,
        /// Who made it, and how often.
        reads: ServiceReads,
    }

    /// The usage of the flags that are not archived, over a period.
    struct UsageList {
        /// Ordered by key.
        items: Vec<FlagUsage>,
        /// Up to 100 mistakes of the last hour: unknown keys and wrong types, then missing attributes, each the most frequent first.
        #[serde(default)]
        mistakes: Vec<Mistake>,
        /// The number of mistakes.
        #[serde(default)]
        mistakes_total: usize,
        /// Why a flag without reported use may still be in use.
        unknown_because: Vec<String>,
    }

    /// The usage of one flag.
    struct FlagUsage {
        /// The flag.
        key: String,
        /// `new`: not used, but created within the period.
        status: String [extend("enum" = ["used", "unused", "unknown", "new"])],
        /// The last reported use, also as a prerequisite.
        last_used_at?: String,
        /// The variant that its policy has served to everyone for the whole period.
        single_variant?: String,
        /// The services that read it in the period, as far as counts show.
        services?: Vec<String>,
    }

    /// The flags that are overdue, unused, fully rolled out or withdrawn, judged across all environments.
    struct CleanupList {
        /// Ordered by key, without archived and permanent flags.
        items: Vec<CleanupItem>,
        /// Why a flag without reported use may still be in use.
        unknown_because: Vec<String>,
    }

    /// A flag to remove.
    struct CleanupItem {
        /// The flag.
        key: String,
        /// Its project.
        project?: String,
        /// Its owner.
        owner?: String,
        /// Its removal date.
        remove_by?: String,
        /// When it was added to the cluster. Absent if the cluster did not record that.
        created_at?: String,
        /// By whom, as in the history.
        created_by?: String,
        /// One or more of `overdue`, `unused`, `rolled_out` and `withdrawn`.
        reasons: Vec<String>,
        /// `unused` only if it is so in every environment.
        usage: String [extend("enum" = ["used", "unused", "unknown", "new"])],
        /// The last reported use in any environment.
        last_used_at?: String,
        /// With `rolled_out` or `withdrawn`: the variant that every environment has served to everyone for the whole period.
        variant?: String,
        /// Whether it is unused, and no other flag or pending change needs it. Offer to archive only such a flag.
        can_archive: bool,
        /// If it is unused: the flags, experiments and pending changes that still need it.
        needed_by?: Vec<String>,
        /// The services that read it in any environment, whose code must change.
        services?: Vec<String>,
        /// How to change the code of those services, so that each keeps what it gets today.
        #[serde(default)]
        advice: Vec<String>,
    }

    /// The clients of an environment.
    struct ClientList {
        /// Those that stream, poll or disconnected within the staleness bound. At most 10,000, those furthest behind first.
        items: Vec<ClientStatus>,
        /// The number of clients.
        total: usize,
        /// The version of the environment's last change.
        changed_at: u64,
        /// At most 10,000 clients that are `rejected`, `out-of-contact` or `probably-exited`, `remote` callers that have a node evaluate, and `on-demand` services.
        #[serde(default)]
        others: Vec<ClientStatus>,
        /// The number of those.
        #[serde(default)]
        others_total: usize,
        /// True if some of those may be missing, because most voters are unreachable or a node's list was late or lost.
        others_incomplete?: bool,
        /// The members whose lists did not arrive.
        missing_members?: Vec<String>,
        /// How many unknown clients and relays were refused for their token within ten minutes.
        unknown_refused?: u64,
    }

    /// Names one of these.
    #[serde(deny_unknown_fields)]
    struct ForgetTarget {
        /// A client id.
        client?: String,
        /// A service.
        service?: String,
        /// A relay, with the clients that it served last.
        relay?: String,
    }

    /// What was dismissed.
    struct Forgotten {
        /// The number of absent processes, without relays.
        clients: u64,
    }

    /// The relays that have not stopped.
    struct RelayList {
        /// By name.
        items: Vec<RelayStatus>,
        /// The members whose lists did not arrive.
        missing_members?: Vec<String>,
    }

    /// A relay.
    struct RelayStatus {
        /// Its name.
        name: String,
        /// `connected` or `out-of-contact`.
        state: String,
        /// The version that it last reported.
        version: u64,
        /// Its open streams at that time.
        streams: u64,
        /// When it last reported, as RFC 3339.
        last_seen_at: String,
        /// True if it is out of contact, but causes no warning.
        excused?: bool,
    }

    /// Clients that are gone, and may serve an older version if they still run.
    struct AbsentClients {
        /// How many fell silent.
        out_of_contact: u64,
        /// How many have a token that expired or was revoked. One that can still be fresh is also a laggard.
        rejected: u64,
        /// How many closed their connection within ten minutes.
        probably_exited: u64,
        /// Up to 1,000 of those that are out of contact or rejected.
        clients: Vec<ClientStatus>,
        /// True if some may be missing, because the responding node is behind, most voters are unreachable or a node's list was late or lost.
        incomplete?: bool,
        /// In that case, the members whose lists did not arrive.
        missing_members?: Vec<String>,
        /// By service, how many closed their connection without a goodbye within the client retention. It includes `probably_exited`.
        closed_without_goodbye?: std::collections::BTreeMap<String, u64>,
        /// How many unknown clients and relays were refused for their token within ten minutes.
        unknown_refused?: u64,
        /// How many connected while the receipts were collected, and have not confirmed the version.
        unconfirmed?: u64,
        /// How many were dismissed with `clients:forget`. They are in no other count.
        forgotten?: u64,
        /// True for the client retention after a recovery from a backup, or after most voters lost their event files. Clients that have not returned since are unknown.
        recovered?: bool,
    }

    /// A client.
    struct ClientStatus {
        /// Its name.
        id: String,
        /// The node that serves it.
        node: String,
        /// As for a laggard, or as in `others`.
        state: String,
        /// The version that it acknowledged.
        version: u64,
        /// How many versions it is behind the last change.
        lag: u64,
        /// Its environment.
        environment?: String,
        /// When it was last heard from, unless it streams.
        last_seen_at?: String,
        /// The service that it belongs to.
        service?: String,
        /// The version of its program.
        service_version?: String,
        /// Its host, while it is in contact.
        host?: String,
        /// The language of its library.
        language?: String,
        /// The release of its library.
        library_version?: String,
        /// Whether its evaluations are counted.
        reports_counts?: bool,
        /// The id of its token.
        token?: String,
        /// The name of its token.
        token_name?: String,
        /// When its token expires.
        token_expires_at?: String,
        /// True if it is out of contact or rejected, but causes no warning, usually because it was replaced.
        excused?: bool,
        /// Why it is rejected: `token`, or `other-cluster` if it holds a version of another cluster that is not below this one's.
        cause?: String,
    }
}
