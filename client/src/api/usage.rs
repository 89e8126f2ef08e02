//! Which flags are in use, and which clients are connected.

api_types! {
    /// What a client evaluated since its last report.
    struct UsageReport {
        /// Flag keys. Unknown ones are ignored.
        flags: Vec<String>,
    }

    /// The usage of the flags that are not archived, over a period.
    struct UsageList {
        /// Ordered by key.
        items: Vec<FlagUsage>,
        /// Why a flag without reported use may still be in use.
        unknown_because: Vec<String>,
    }

    /// The usage of one flag.
    struct FlagUsage {
        /// The flag.
        key: String,
        /// `new`: not used, but its definition changed within the period.
        status: String [extend("enum" = ["used", "unused", "unknown", "new"])],
        /// The last reported use, also as a prerequisite.
        last_used_at?: String,
        /// The variant that its policy has served to everyone for the whole period.
        single_variant?: String,
    }

    /// The flags that are overdue, unused or fully rolled out, judged across all environments.
    struct CleanupList {
        /// Ordered by key, without archived flags.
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
        /// When it was added to the cluster. Unknown for a flag from before feature level 10.
        created_at?: String,
        /// By whom, as in the history.
        created_by?: String,
        /// One or more of `overdue`, `unused` and `rolled_out`.
        reasons: Vec<String>,
        /// `unused` only if it is so in every environment.
        usage: String [extend("enum" = ["used", "unused", "unknown", "new"])],
        /// The last reported use in any environment.
        last_used_at?: String,
        /// With `rolled_out`: the variant that every environment has served to everyone for the whole period.
        variant?: String,
        /// Whether it is unused, and no other flag or pending change needs it. Offer to archive only such a flag.
        can_archive: bool,
    }

    /// The clients of an environment.
    struct ClientList {
        /// At most 10,000, those furthest behind first.
        items: Vec<ClientStatus>,
        /// The number of clients.
        total: usize,
        /// The version of the environment's last change.
        changed_at: u64,
    }

    /// A client that streams, polls or disconnected within the staleness bound.
    struct ClientStatus {
        /// Its name.
        id: String,
        /// The node that serves it.
        node: String,
        /// As for a laggard.
        state: String,
        /// The version that it acknowledged.
        version: u64,
        /// How many versions it is behind the last change.
        lag: u64,
    }
}
