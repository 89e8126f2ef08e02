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
