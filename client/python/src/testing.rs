//! Sets the flags of `pennon.testing.TestClient`.

use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

use pennon_client::FlagKey;
use pennon_client::testing::TestClient;
use pennon_client_core::testing::{Flag, State};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::{Flags, Source, options, results};

#[pyclass(frozen, module = "pennon._native")]
pub(crate) struct TestFlags(TestClient);

#[pymethods]
impl TestFlags {
    /// `file` is the name and the content of a snapshot file.
    #[new]
    fn new(stale_policy: &str, file: Option<(String, Vec<u8>)>) -> PyResult<TestFlags> {
        let policy = options::stale_policy(stale_policy)?;
        let Some((name, bytes)) = file else {
            return Ok(TestFlags(TestClient::with_policy(policy)));
        };
        let client = TestClient::from_snapshot_with_policy(bytes, policy)
            .map_err(|why| PyValueError::new_err(format!("{name}: {why}")))?;
        Ok(TestFlags(client))
    }

    fn flags(&self, py: Python<'_>) -> PyResult<Flags> {
        Flags::new(py, Source::Test(self.0.clone()))
    }

    /// Replaces a flag by the JSON `[value, {subject: value}, track]`, or removes it. Returns the change.
    fn replace(&self, key: &str, json: Option<&str>) -> PyResult<Option<(u64, Vec<String>)>> {
        let flag = json.map(|json| validated(key, json)).transpose();
        let flag = flag.map_err(PyValueError::new_err)?.unwrap_or_default();
        let mut changes = self.0.changes();
        self.0.remove(key);
        if let Some(value) = flag.value {
            self.0.set(key, value);
        }
        for (subject, value) in flag.by_subject {
            self.0.set_for(&subject, key, value);
        }
        if flag.track {
            self.0.track(key);
        }
        let next = std::pin::pin!(changes.next());
        match next.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(change) => Ok(change.as_ref().map(results::change)),
            Poll::Pending => Ok(None),
        }
    }

    fn set_stale(&self, stale: bool) {
        self.0.set_stale(stale);
    }

    fn exposures(&self) -> Vec<(String, String, String)> {
        let events = self.0.exposures().into_iter();
        events.map(|e| (e.flag, e.subject_key, e.variant)).collect()
    }

    fn outcomes(&self) -> Vec<(String, String, Option<f64>)> {
        let events = self.0.outcomes().into_iter();
        events.map(|e| (e.metric, e.subject_key, e.value)).collect()
    }

    fn outcome_ids(&self) -> Vec<Option<String>> {
        let events = self.0.outcomes().into_iter();
        events.map(|outcome| outcome.id).collect()
    }

    /// As JSON.
    fn reads(&self) -> PyResult<String> {
        serde_json::to_string(&self.0.reads()).map_err(|why| PyValueError::new_err(why.to_string()))
    }

    fn outcome_attributes(&self) -> Vec<BTreeMap<String, String>> {
        let events = self.0.outcomes().into_iter();
        events.map(|outcome| outcome.attributes).collect()
    }
}

/// Compiles the flag by itself, because the Rust test client panics on an invalid one.
fn validated(key: &str, json: &str) -> Result<Flag, String> {
    let key = FlagKey::try_from(key).map_err(|why| format!("invalid flag key {key:?}: {why}"))?;
    let (value, by_subject, track) = serde_json::from_str(json).map_err(|why| why.to_string())?;
    let flag = Flag {
        value,
        by_subject,
        track,
        changed_at: 1,
    };
    let state = State {
        flags: [(key, flag.clone())].into(),
        version: 1,
        ..State::default()
    };
    state.load().map(|_| flag)
}
