//! A pin with a subject that was converted once.

use pennon_client::Subject;
use pennon_client_core::evaluation::Getter;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};

use crate::subject::flag_key;
use crate::{Flags, log};

#[pyclass(frozen, module = "pennon._native")]
pub(crate) struct SubjectFlags {
    pub(crate) pin: Flags,
    pub(crate) subject: Subject,
}

#[pymethods]
impl SubjectFlags {
    fn value<'py>(&self, flag: &Bound<'py, PyAny>, getter: u32) -> PyResult<Bound<'py, PyAny>> {
        let py = flag.py();
        let flag = flag_key(flag, &self.pin.reported)?;
        self.pin
            .value_for(py, &flag, &self.subject, Getter::numbered(getter))
    }

    fn details<'py>(&self, flag: &Bound<'py, PyAny>, record: bool) -> PyResult<Bound<'py, PyDict>> {
        let py = flag.py();
        let flag = flag_key(flag, &self.pin.reported)?;
        self.pin
            .details_for(py, &flag, &self.subject, Getter::Any, record)
    }

    fn all_flags<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        self.pin.all_flags_for(py, &self.subject)
    }

    #[pyo3(signature = (application))]
    fn browser_flags(&self, py: Python<'_>, application: Option<&str>) -> PyResult<String> {
        let json = self
            .pin
            .read(py, |page| page.browser_flags(&self.subject, application));
        log::after_evaluation(py)?;
        Ok(json)
    }

    fn track(
        &self,
        metric: &Bound<'_, PyAny>,
        value: Option<&Bound<'_, PyAny>>,
        attributes: &Bound<'_, PyAny>,
        id: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        let key = PyString::new(metric.py(), self.subject.key());
        self.pin.track(metric, &key, value, attributes, id)
    }

    fn version(&self, py: Python<'_>) -> Option<u64> {
        self.pin.version(py)
    }
}
