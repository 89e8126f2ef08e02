//! A pin with the subject of its request.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use arc_swap::Guard;
use pennon_evaluator::{Subject, Version};
use serde::de::DeserializeOwned;

use crate::eval::evaluation::{Evaluation, Page};
use crate::eval::flags::Client;
use crate::snapshot::held::ClientSnapshot;

/// One snapshot and one subject, for one request. See [`Client::for_subject`].
///
/// It ages and follows kill switches as a [`Pinned`](crate::Pinned) does. It borrows the client and the subject, so making
/// one copies nothing, and writes to no memory that other threads use.
pub struct SubjectFlags<'a> {
    client: &'a Client,
    held: Guard<Option<Arc<ClientSnapshot>>>,
    subject: &'a Subject,
}

impl<'a> SubjectFlags<'a> {
    #[inline]
    pub(crate) fn new(
        client: &'a Client,
        held: Guard<Option<Arc<ClientSnapshot>>>,
        subject: &'a Subject,
    ) -> SubjectFlags<'a> {
        SubjectFlags {
            client,
            held,
            subject,
        }
    }

    #[inline(always)]
    fn page(&self) -> Page<'_> {
        self.client.pinned_page(self.held.as_deref())
    }

    /// Returns the subject.
    pub fn subject(&self) -> &'a Subject {
        self.subject
    }

    /// Returns the version; none if it was pinned before the first snapshot.
    pub fn version(&self) -> Option<Version> {
        self.page().version()
    }

    /// As [`Client::evaluate`].
    pub fn evaluate(&self, flag: &str) -> Evaluation<'_> {
        self.page().evaluate(flag, self.subject)
    }

    /// As [`Client::all_flags`].
    pub fn all_flags(&self) -> BTreeMap<String, Evaluation<'_>> {
        let all = self.page().all_flags(self.subject);
        all.map(|(flag, found)| (flag.to_owned(), found)).collect()
    }

    /// As [`Client::browser_flags`].
    pub fn browser_flags(&self, application: Option<&str>) -> String {
        self.page().browser_flags(self.subject, application)
    }

    /// As [`Client::is_enabled`].
    pub fn is_enabled(&self, flag: &str) -> bool {
        self.bool(flag, false)
    }

    /// As [`Client::bool`].
    pub fn bool(&self, flag: &str, default: bool) -> bool {
        self.page().bool(flag, self.subject, default)
    }

    /// As [`Client::number`].
    pub fn number(&self, flag: &str, default: f64) -> f64 {
        self.page().number(flag, self.subject, default)
    }

    /// As [`Client::integer`].
    pub fn integer(&self, flag: &str, default: i64) -> i64 {
        self.page().integer(flag, self.subject, default)
    }

    /// As [`Client::string`].
    pub fn string(&self, flag: &str, default: &str) -> String {
        self.page().string(flag, self.subject, default)
    }

    /// As [`Client::json`].
    pub fn json(&self, flag: &str, default: serde_json::Value) -> serde_json::Value {
        self.value(flag, default)
    }

    /// As [`Client::value`].
    pub fn value<T: DeserializeOwned>(&self, flag: &str, default: T) -> T {
        self.page().value(flag, self.subject, default)
    }

    /// As [`Client::record_exposure`].
    pub fn record_exposure(&self, evaluation: &Evaluation<'_>) {
        self.client.record_exposure(evaluation, self.subject);
    }

    /// As [`Client::track`].
    pub fn track(&self, metric: &str, value: impl Into<Option<f64>>) {
        self.client.track(metric, self.subject, value);
    }

    /// As [`Client::track_with`].
    pub fn track_with(
        &self,
        metric: &str,
        value: impl Into<Option<f64>>,
        attributes: impl IntoIterator<Item = (impl Into<String>, impl ToString)>,
    ) {
        self.client
            .track_with(metric, self.subject, value, attributes);
    }

    /// As [`Client::track_once`].
    pub fn track_once(&self, metric: &str, id: impl fmt::Display, value: impl Into<Option<f64>>) {
        self.client.track_once(metric, self.subject, id, value);
    }

    /// As [`Client::track_once_with`].
    pub fn track_once_with(
        &self,
        metric: &str,
        id: impl fmt::Display,
        value: impl Into<Option<f64>>,
        attributes: impl IntoIterator<Item = (impl Into<String>, impl ToString)>,
    ) {
        self.client
            .track_once_with(metric, self.subject, id, value, attributes);
    }
}

impl fmt::Debug for SubjectFlags<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubjectFlags")
            .field("version", &self.version())
            .finish_non_exhaustive()
    }
}
