//! The webhook of Alertmanager and Grafana.

use std::collections::BTreeMap;

api_types! {
    /// A notification. Other fields are ignored.
    struct AlertNotification {
        /// The alerts of one group.
        alerts: Vec<NotifiedAlert>,
        /// How many more the sender left out.
        #[serde(rename = "truncatedAlerts")]
        truncated_alerts?: u64,
    }

    /// One alert of a notification.
    struct NotifiedAlert {
        /// `firing` or `resolved`.
        status: String,
        /// `pennon_flag` names the flag, and `alertname` the alert.
        labels: BTreeMap<String, String>,
        /// `summary` becomes a part of the reason.
        annotations?: BTreeMap<String, String>,
        /// When it began to fire, in RFC 3339. It tells a repeat from a new firing.
        #[serde(rename = "startsAt")]
        starts_at: String,
    }

    /// What a notification did.
    struct AlertResults {
        /// One per alert, in their order.
        items: Vec<AlertResult>,
        /// How many alerts the sender left out. Their flags were not disabled.
        truncated: u64,
    }

    /// What one alert did.
    struct AlertResult {
        /// Its name.
        alert: String,
        /// The flag that it names.
        flag?: String,
        /// Only `disabled` changed anything.
        outcome: String [extend("enum" = ["disabled", "repeated", "resolved", "skipped", "failed"])],
        /// Why it was skipped or failed.
        detail?: String,
        /// What the flag serves now, if this alert disabled it.
        serves?: String,
    }
}
