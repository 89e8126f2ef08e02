//! Sign-in, pending changes and webhooks.

use pennon_evaluator::Version;
use pennon_evaluator::lint::Warning;
use serde_json::Value;

#[cfg(feature = "schema")]
use super::schema;

api_types! {
    /// A pending change was created or changed. Its own writes may not have happened.
    struct PendingWritten {
        /// The version that recorded it.
        version: Version as "schema::Version",
        /// Its key.
        pending: String,
        /// Its value, unless this node lags.
        change?: Value,
        /// Probable mistakes in the writes that have not happened yet.
        #[serde(default)]
        warnings: Vec<Warning> as "Vec<schema::Warning>",
    }

    /// What a pending change does.
    struct PendingReview {
        /// In a few words.
        summary: String,
        /// One per write.
        diffs: Vec<super::ObjectDiff>,
        /// Probable mistakes in the writes that have not happened yet.
        #[serde(default)]
        warnings: Vec<Warning> as "Vec<schema::Warning>",
    }

    /// What the guards of a rollout see now.
    struct GuardStatuses {
        /// Metrics, then queries. Empty unless it is an open rollout.
        items: Vec<GuardStatus>,
    }

    /// What one guard sees.
    struct GuardStatus {
        /// Its metric or its query.
        guard: String,
        /// Whether it allows the next step.
        verdict: String [extend("enum" = ["safe", "skipped", "waiting", "no_data", "blind", "regression"])],
        /// What is known, and what is missing.
        text: String,
    }

    /// How far a webhook has come.
    struct WebhookStatus {
        /// Everything up to this version was delivered.
        delivered_version: u64,
        /// The latest version.
        version: Version as "schema::Version",
        /// Why the last attempt failed. Only the leader knows.
        error?: String,
    }

    /// Whether people can sign in.
    struct SignInOptions {
        /// Whether this node has an identity provider.
        oidc: bool,
    }

    /// Begins a sign-in.
    #[serde(deny_unknown_fields)]
    struct SignInStart {
        /// Where the provider sends the browser back. It must be registered there.
        redirect_uri: String,
    }

    /// What the caller keeps until the browser is back.
    struct SignInStarted {
        /// The provider's page to open.
        url: String,
        /// Refuse a callback with another `state`.
        state: String,
        /// For `signIn`.
        nonce: String,
        /// For `signIn`.
        code_verifier: String,
    }

    /// Completes a sign-in.
    #[serde(deny_unknown_fields)]
    struct SignIn {
        /// From the callback.
        code: String,
        /// From the callback, if it has one.
        iss?: String,
        /// As at the start.
        redirect_uri: String,
        /// From the start.
        nonce: String,
        /// From the start.
        code_verifier: String,
    }

    /// The caller.
    struct Session {
        /// Their name in the history.
        name: String,
        /// Identifies them as the author of pending changes.
        id: String,
        /// Whether it is a person's sign-in.
        is_sign_in: bool,
        /// Their role in each environment, and under `*` in what all share.
        roles: std::collections::BTreeMap<String, String>,
        /// The new token, after a sign-in.
        token?: String,
    }
}
