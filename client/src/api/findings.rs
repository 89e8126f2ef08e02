//! What is wrong, as `pennon doctor` and the console show it.

api_types! {
    /// The results of the checks that the caller's role allows.
    struct FindingList {
        /// Those of each environment, then the others. A check that finds nothing may have one `good` item.
        items: Vec<Finding>,
    }

    /// One result of a check.
    // Experiments have a schema named `Finding`.
    #[cfg_attr(feature = "schema", schemars(rename = "CheckFinding"))]
    struct Finding {
        /// The check, such as `clients`, `restarts`, `releases` or `webhooks`.
        check: String,
        /// `unknown` means that the check could not be made. `bad` needs action.
        severity: String [extend("enum" = ["good", "unknown", "warning", "bad"])],
        /// What was found.
        text: String,
        /// The same in one sentence, without ids and commands.
        summary?: String,
        /// Who caused it, as in the history.
        by?: String,
        /// When, in RFC 3339.
        at?: String,
        /// What to do about it.
        remedy?: String,
        /// The environment that it is about.
        environment?: String,
        /// The flag that it is about.
        flag?: String,
        /// The pending change that it is about.
        pending?: String,
        /// The experiment that it is about.
        experiment?: String,
        /// For `restarts`, the latest changes before they began, newest first.
        changes?: Vec<PrecedingChange>,
    }

    /// A change of something that a restarting service reads. It need not be the cause.
    struct PrecedingChange {
        /// Its version.
        version: u64,
        /// What changed, when and by whom.
        text: String,
        /// The command that takes it back.
        undo: String,
    }
}

#[doc(hidden)]
impl Finding {
    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }
}
