//! Converts results to the fields of the classes in `pennon/_types.py`.

use pennon_client::{Change, Evaluation, Freshness, Status, ValueRef};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::os::call_until_shutdown;

macro_rules! fields {
    ($py:expr, $($name:ident: $value:expr),* $(,)?) => {{
        let fields = PyDict::new($py);
        $(fields.set_item(pyo3::intern!($py, stringify!($name)), $value)?;)*
        fields
    }};
}

/// `None` stands for the caller's default.
#[inline]
pub(crate) fn value<'py>(
    py: Python<'py>,
    value: Option<ValueRef<'_>>,
) -> PyResult<Bound<'py, PyAny>> {
    let Some(value) = value else {
        return Ok(py.None().into_bound(py));
    };
    if let Some(value) = value.as_bool() {
        value.into_bound_py_any(py)
    } else if let Some(text) = value.as_str() {
        text.into_bound_py_any(py)
    } else if let Some(integer) = value.as_i64() {
        integer.into_bound_py_any(py)
    } else if let Some(integer) = value.as_u64() {
        integer.into_bound_py_any(py)
    } else if let Some(number) = value.as_f64() {
        number.into_bound_py_any(py)
    } else {
        let json = py.import("json")?;
        call_until_shutdown(&json, "loads", (value.as_json(),))
    }
}

pub(crate) fn details<'py>(py: Python<'py>, of: &Evaluation<'_>) -> PyResult<Bound<'py, PyDict>> {
    Ok(fields!(py,
        value: value(py, of.value())?,
        variant: of.variant(),
        reason: of.reason().as_str(),
        enabled: of.enabled(),
        rule_id: of.rule_id(),
        experiment: of.experiment(),
        detail: of.detail().map(|detail| detail.as_str()),
        bucket: of.bucket(),
        exposure_due: of.exposure_due(),
        config_version: of.config_version().get(),
        version: of.snapshot_version().map(|version| version.get()),
        fresh: of.freshness() == Freshness::Fresh,
        age: of.age().map(|age| age.as_secs_f64()),
        metadata: metadata(py, of)?,
    ))
}

fn metadata<'py>(py: Python<'py>, of: &Evaluation<'_>) -> PyResult<Bound<'py, PyDict>> {
    let entries = PyDict::new(py);
    for (name, value) in of.metadata().into_iter().flatten() {
        if let Some(text) = value.as_str() {
            entries.set_item(name, text)?;
        } else if let Some(is_set) = value.as_bool() {
            entries.set_item(name, is_set)?;
        } else if let Some(integer) = value.as_i64() {
            entries.set_item(name, integer)?;
        } else {
            entries.set_item(name, value.as_f64())?;
        }
    }
    Ok(entries)
}

pub(crate) fn status<'py>(py: Python<'py>, of: &Status) -> PyResult<Bound<'py, PyDict>> {
    let cache_warning = of.cache.as_ref().and_then(|cache| cache.warning.as_ref());
    Ok(fields!(py,
        version: of.version.map(|version| version.get()),
        fresh: of.is_fresh(),
        age: of.age.map(|age| age.as_secs_f64()),
        endpoint: of.endpoint.to_string(),
        connected: of.is_connected(),
        polling: of.polling,
        acknowledged: of.acknowledged.map(|version| version.get()),
        failures: of.counters.failures,
        last_error: of.last_error.as_ref().map(ToString::to_string),
        last_http_status: of.last_error.as_ref().and_then(|error| error.status()),
        cache_warning: cache_warning.map(ToString::to_string),
        events_recorded: of.exposures.recorded,
        events_sent: of.exposures.sent,
        events_rejected: of.exposures.rejected,
        events_dropped: of.exposures.dropped,
        token_rejected: of.token_rejected,
    ))
}

pub(crate) fn change(of: &Change) -> (u64, Vec<String>) {
    let flags = of.flags().iter().map(ToString::to_string);
    (of.version().get(), flags.collect())
}
