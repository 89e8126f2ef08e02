//! Converts response bodies to the result types of `Admin`, whose fields are fixed.

use std::time::Duration;

use pennon_evaluator::Freshness;

use crate::api;

impl From<api::Receipts> for super::Receipts {
    fn from(body: api::Receipts) -> Self {
        Self {
            environment: body.environment,
            version: body.version,
            delivery: delivery(body.delivery, body.complete),
        }
    }
}

impl From<api::EnvironmentStatus> for super::EnvironmentStatus {
    fn from(body: api::EnvironmentStatus) -> Self {
        Self {
            environment: body.environment,
            version: body.version,
            changed_at: body.changed_at,
            digest: body.digest,
            staleness_bound: body.staleness_bound_ms.map(Duration::from_millis),
            delivery: delivery(body.delivery, false),
        }
    }
}

impl From<api::FlagStatus> for super::FlagStatus {
    fn from(body: api::FlagStatus) -> Self {
        Self {
            flag: body.flag,
            environment: body.environment,
            enabled: body.enabled,
            config_version: body.config_version,
            last_change: body.last_change,
            exposures: body.exposures.map(each),
            delivery: delivery(body.delivery, false),
        }
    }
}

impl From<api::ExposureCount> for super::Seen {
    fn from(body: api::ExposureCount) -> Self {
        Self {
            variant: body.variant,
            experiment: body.experiment,
            count: body.count,
        }
    }
}

impl From<api::HistoryPage> for super::History {
    fn from(body: api::HistoryPage) -> Self {
        Self {
            version: body.version,
            next: body.next,
            items: each(body.items),
        }
    }
}

impl From<api::HistoryLine> for super::HistoryLine {
    fn from(body: api::HistoryLine) -> Self {
        Self {
            updated_at: body.origin.updated_at,
            updated_by: body.origin.updated_by,
            reason: body.origin.reason,
            request_id: body.origin.request_id,
            version: body.version,
            previous_version: body.previous_version,
            before: body.before,
            value: body.value,
        }
    }
}

impl From<api::Audit> for super::Audit {
    fn from(body: api::Audit) -> Self {
        Self {
            version: body.version,
            scanned: body.scanned,
            next: body.next,
            items: each(body.items),
        }
    }
}

impl From<api::AuditLine> for super::AuditLine {
    fn from(body: api::AuditLine) -> Self {
        Self {
            kind: body.object.kind,
            environment: body.object.environment,
            key: body.object.key,
            updated_at: body.origin.updated_at,
            updated_by: body.origin.updated_by,
            reason: body.origin.reason,
            request_id: body.origin.request_id,
            version: body.version,
            previous_version: body.previous_version,
            before: body.before,
            after: body.after,
        }
    }
}

impl From<api::Written> for super::Written {
    fn from(body: api::Written) -> Self {
        Self {
            key: body.key,
            version: body.version,
            previous_version: body.previous_version,
            delivery: body.delivery.map(Into::into),
        }
    }
}

impl From<api::ChangesWritten> for super::ChangesWritten {
    fn from(body: api::ChangesWritten) -> Self {
        Self {
            version: body.version,
            results: each(body.results),
            delivery: body.delivery.map(Into::into),
        }
    }
}

impl From<api::ChangeWritten> for super::ChangeWritten {
    fn from(body: api::ChangeWritten) -> Self {
        Self {
            kind: body.object.kind,
            environment: body.object.environment,
            key: body.object.key,
            version: body.version,
            previous_version: body.previous_version,
        }
    }
}

impl From<api::Evaluation> for super::Evaluation {
    fn from(body: api::Evaluation) -> Self {
        Self {
            flag: body.flag,
            enabled: body.enabled,
            variant: body.variant,
            value: body.value,
            config_version: body.config_version,
            reason: body.reason,
            rule_id: body.rule_id,
            bucket: body.bucket,
            detail: body.detail,
            experiment: body.experiment,
            snapshot_version: body.snapshot_version.unwrap_or_default(),
            freshness: freshness(body.freshness),
        }
    }
}

impl From<api::Explanation> for super::Explanation {
    fn from(body: api::Explanation) -> Self {
        Self {
            trace: body.trace,
            evaluation: body.evaluation.into(),
        }
    }
}

impl From<api::EvaluationList> for super::EvaluationList {
    fn from(body: api::EvaluationList) -> Self {
        let freshness = freshness(body.freshness);
        let mut items: Vec<super::Evaluation> = each(body.items);
        for item in &mut items {
            (item.snapshot_version, item.freshness) = (body.version, freshness);
        }
        Self {
            items,
            version: body.version,
            freshness,
            next: body.next,
        }
    }
}

impl From<api::WriteDelivery> for super::Delivery {
    fn from(body: api::WriteDelivery) -> Self {
        delivery(body.delivery, body.complete)
    }
}

fn delivery(body: api::Delivery, complete: bool) -> super::Delivery {
    super::Delivery {
        complete,
        connected: body.connected.unwrap_or_default(),
        acknowledged: body.acknowledged.unwrap_or_default(),
        unnamed: body.unnamed.unwrap_or_default(),
        laggards: body.laggards.unwrap_or_default(),
        laggards_total: body.laggards_total.unwrap_or_default(),
        nodes: body.nodes,
        settled_in: body.settled_in_ms.map(Duration::from_millis),
    }
}

fn freshness(word: Option<String>) -> Freshness {
    match word.as_deref() {
        Some("FRESH") => Freshness::Fresh, // I5
        _ => Freshness::Stale,
    }
}

fn each<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}
