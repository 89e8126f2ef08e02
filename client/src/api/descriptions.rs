//! Flags in the words that the CLI and the console show. The wording may change between releases.

api_types! {
    /// The flags to describe in one environment.
    #[serde(deny_unknown_fields)]
    struct DescribeRequest {
        /// Their keys. Unknown ones are omitted from the response.
        flags: Vec<String> [length(max = DescribeRequest::FLAGS_MAX)],
        /// Whether to list their rules.
        detailed?: bool,
        /// Another environment to compare with. Needs exactly one flag.
        compare_with?: String,
        /// Whether to add their recent reads. That asks every member, so it can take seconds.
        with_reads?: bool,
        /// A value to look for in their targeting, such as a customer.
        mentions?: String,
    }

    /// Descriptions, in the order of the request.
    struct FlagDescriptions {
        /// One per flag.
        items: Vec<FlagDescription>,
        /// Why their `reads` may be too low.
        gaps?: Vec<String>,
    }

    /// What a flag does in one environment.
    struct FlagDescription {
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
        /// With `detailed`: the directories whose files own its definition or its policy here.
        directories?: Vec<String>,
        /// `unconfigured` if it has no policy here.
        state: String [extend("enum" = ["on", "off", "archived", "unconfigured"])],
        /// Whether its policy is enabled; null without one.
        enabled: Option<bool>,
        /// Who disabled it, when and why.
        kill_switch?: String,
        /// The same as fields.
        turned_off?: TurnedOff,
        /// Its kill switches for some subjects. They come before its targets and rules.
        turned_off_for?: Vec<TurnedOffFor>,
        /// Who gets the feature.
        status?: AudienceStatus,
        /// What it serves while it is on, in a few words.
        summary: String,
        /// Its rollouts, experiments, schedules and approval requests.
        activity: Vec<FlagActivity>,
        /// Its rules in evaluation order, if `detailed`.
        rules: Vec<RuleDescription>,
        /// The flags that have it as a prerequisite here, if `detailed`.
        dependents?: Vec<String>,
        /// What its default serves. Without a policy, what enabling the flag would serve.
        default: String,
        /// The running rollout that decides its default.
        default_rollout?: String,
        /// If `detailed`, while a rollout runs: its policy with the current step. `rules` describes this one.
        served_policy?: serde_json::Value,
        /// If `detailed`: the attributes that all its splits hash, unless that is the subject key. A new split needs them too.
        bucket_by?: Vec<String>,
        /// If `detailed`, and its policy was created by a disable: the version of that. A draft treats it as no policy.
        placeholder_version?: u64,
        /// With `compare_with`: the policy, then each segment that differs. `-` marks the other environment.
        differences: Vec<super::ObjectDiff>,
        /// With `with_reads`: its reads in each of the last 30 minutes, the oldest first.
        reads?: Vec<u64>,
        /// With `mentions`: the rules, targets and segments that have the value, in words.
        mentions?: Vec<String>,
    }

    /// Who gets a feature.
    struct AudienceStatus {
        /// `nobody`, `everyone`, `percentage`, `targeted`, `variant`, `rolled_back`, `turned_off`, `unconfigured` or `archived`.
        /// Later releases may add codes.
        code: String,
        /// For people, such as `25%`.
        text: String,
    }

    /// The kill switch of a flag.
    struct TurnedOff {
        /// The actor.
        by: String,
        /// The time, in RFC 3339.
        at: String,
        /// The actor's reason.
        reason?: String,
        /// Always true: every kill switch stays until someone ends it.
        held: bool,
    }

    /// A kill switch for some subjects.
    struct TurnedOffFor {
        /// Its clauses, which also end it.
        when: Vec<serde_json::Value>,
        /// The same in words.
        condition: String,
        /// Who disabled the flag for them, when and why.
        record: TurnedOff,
        /// All of that in one line.
        text: String,
    }

    /// Something that is happening to a flag.
    struct FlagActivity {
        /// In a few words.
        text: String,
        /// The same without its time, flag and environment.
        title?: String,
        /// When it is meant to begin, in RFC 3339.
        at?: String,
        /// The key of the pending change.
        pending?: String,
        /// What keeps that change from going ahead.
        obstacle?: String [extend("enum" = ["blind", "held", "suspended", "lapsed", "overdue"])],
        /// With `obstacle`: why.
        reason?: String,
        /// The key of the experiment.
        experiment?: String,
    }

    /// One rule.
    struct RuleDescription {
        /// Its id, or `rule-1` for the first one without.
        id: String,
        /// Its clauses.
        condition: String,
        /// What it serves.
        serves: String,
        /// The key of the pending change whose rollout manages this rule and the default.
        rollout?: String,
        /// The key of the running experiment that manages it.
        experiment?: String,
    }
}

impl DescribeRequest {
    /// The maximum number of flags in one request.
    pub const FLAGS_MAX: usize = 1_000;
}
