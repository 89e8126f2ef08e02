//! `pennon._native`: the Rust client for the Python package, whose `_native.pyi` describes this interface.

mod descriptors;
mod live;
mod log;
mod options;
mod os;
mod results;
mod subject;
mod subject_flags;
mod task;
mod testing;

use std::sync::Arc;
use std::time::Duration;

use pennon_client::testing::TestClient;
use pennon_client::{Client, Page, Pinned, Subject};
use pennon_client_core::evaluation::Getter;
use pennon_client_core::exposures::outcome_attributes;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PySet, PyString};

use crate::live::Live;
use crate::options::Options;
use crate::subject::{outcome_id, outcome_value, with_subject};
use crate::subject_flags::SubjectFlags;
use crate::task::Task;

#[derive(Clone)]
enum Source {
    Live(Arc<Live>),
    Test(TestClient),
}

/// A client, or one snapshot of it.
#[pyclass(frozen, module = "pennon._native")]
struct Flags {
    source: Source,
    pinned: Option<Pinned>,
    /// The task that sends the exposures of `pinned`.
    pinned_by: Option<Arc<Task>>,
    /// The unusable keys and attributes that were logged.
    reported: Py<PySet>,
}

impl Flags {
    fn new(py: Python<'_>, source: Source) -> PyResult<Flags> {
        Ok(Flags {
            source,
            pinned: None,
            pinned_by: None,
            reported: PySet::empty(py)?.unbind(),
        })
    }

    #[inline]
    fn with_client<T>(&self, py: Python<'_>, run: impl FnOnce(&Client) -> T) -> T {
        match &self.source {
            Source::Live(live) => live.with_task(py, |task| run(&task.client)),
            Source::Test(test) => run(test),
        }
    }

    #[inline]
    fn read<T>(&self, py: Python<'_>, run: impl FnOnce(Page<'_>) -> T) -> T {
        match (&self.pinned, &self.pinned_by) {
            (None, _) => self.with_client(py, |client| client.read(run)),
            (Some(pinned), Some(task)) if !task.is_running() => {
                self.with_client(py, |client| run(client.adopt(pinned).page()))
            }
            (Some(pinned), _) => run(pinned.page()),
        }
    }

    #[inline(always)]
    fn value_for<'py>(
        &self,
        py: Python<'py>,
        flag: &str,
        subject: &Subject,
        getter: Getter,
    ) -> PyResult<Bound<'py, PyAny>> {
        let value = self.read(py, |page| {
            page.read_value(flag, subject, getter.boolean_default(), |value| {
                let value = getter.accept(value)?;
                Some(results::value(py, Some(value)))
            })
        });
        log::after_evaluation(py)?;
        value.unwrap_or_else(|| results::value(py, None))
    }

    fn details_for<'py>(
        &self,
        py: Python<'py>,
        flag: &str,
        subject: &Subject,
        getter: Getter,
        record: bool,
    ) -> PyResult<Bound<'py, PyDict>> {
        let details = self.read(py, |page| {
            let page = page.with_default(getter.boolean_default());
            let (evaluation, _) =
                page.evaluate_as(flag, subject, |value| getter.accept(value).map(drop));
            if record {
                self.with_client(py, |client| client.record_exposure(&evaluation, subject));
            }
            results::details(py, &evaluation)
        });
        log::after_evaluation(py)?;
        details
    }

    fn all_flags_for<'py>(
        &self,
        py: Python<'py>,
        subject: &Subject,
    ) -> PyResult<Bound<'py, PyDict>> {
        let all = self.read(py, |page| {
            let all = PyDict::new(py);
            for (flag, evaluation) in page.all_flags(subject) {
                all.set_item(flag, results::details(py, &evaluation)?)?;
            }
            Ok(all)
        });
        log::after_evaluation(py)?;
        all
    }
}

#[pymethods]
impl Flags {
    #[new]
    fn start(py: Python<'_>, options: Options, listener: Py<PyAny>) -> PyResult<Flags> {
        Flags::new(py, Source::Live(Live::start(options, listener)?))
    }

    fn value<'py>(
        &self,
        flag: &Bound<'py, PyAny>,
        key: &Bound<'py, PyAny>,
        attributes: &Bound<'py, PyAny>,
        getter: u32,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = flag.py();
        let getter = Getter::numbered(getter);
        with_subject(flag, key, attributes, &self.reported, |flag, subject| {
            self.value_for(py, flag, subject, getter)
        })?
    }

    fn details<'py>(
        &self,
        flag: &Bound<'py, PyAny>,
        key: &Bound<'py, PyAny>,
        attributes: &Bound<'py, PyAny>,
        getter: u32,
        record: bool,
    ) -> PyResult<Bound<'py, PyDict>> {
        let py = flag.py();
        let getter = Getter::numbered(getter);
        with_subject(flag, key, attributes, &self.reported, |flag, subject| {
            self.details_for(py, flag, subject, getter, record)
        })?
    }

    fn all_flags<'py>(
        &self,
        key: &Bound<'py, PyAny>,
        attributes: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyDict>> {
        let py = key.py();
        let no_flag = PyString::new(py, "").into_any();
        with_subject(&no_flag, key, attributes, &self.reported, |_, subject| {
            self.all_flags_for(py, subject)
        })?
    }

    #[pyo3(signature = (key, attributes, application))]
    fn browser_flags(
        &self,
        key: &Bound<'_, PyAny>,
        attributes: &Bound<'_, PyAny>,
        application: Option<&str>,
    ) -> PyResult<String> {
        let py = key.py();
        let no_flag = PyString::new(py, "").into_any();
        let json = with_subject(&no_flag, key, attributes, &self.reported, |_, subject| {
            self.read(py, |page| page.browser_flags(subject, application))
        })?;
        log::after_evaluation(py)?;
        Ok(json)
    }

    fn track(
        &self,
        metric: &Bound<'_, PyAny>,
        key: &Bound<'_, PyAny>,
        value: Option<&Bound<'_, PyAny>>,
        attributes: &Bound<'_, PyAny>,
        id: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        let py = key.py();
        let id = outcome_id(id, &self.reported)?;
        let value = value.map(outcome_value);
        with_subject(
            metric,
            key,
            attributes,
            &self.reported,
            |metric, subject| {
                let attributes = outcome_attributes(subject);
                self.with_client(py, |client| {
                    client.track_once_with(metric, subject, &id, value, attributes)
                });
            },
        )
    }

    fn pin(&self, py: Python<'_>) -> Flags {
        let (pinned, pinned_by) = match &self.source {
            Source::Live(live) => {
                live.with_task(py, |task| (task.client.pin(), Some(Arc::clone(task))))
            }
            Source::Test(test) => (test.pin(), None),
        };
        Flags {
            source: self.source.clone(),
            pinned: Some(pinned),
            pinned_by,
            reported: self.reported.clone_ref(py),
        }
    }

    fn for_subject(
        &self,
        key: &Bound<'_, PyAny>,
        attributes: &Bound<'_, PyAny>,
    ) -> PyResult<SubjectFlags> {
        let py = key.py();
        let no_flag = PyString::new(py, "").into_any();
        let subject = with_subject(&no_flag, key, attributes, &self.reported, |_, subject| {
            subject.clone()
        })?;
        let pin = self.pin(py);
        Ok(SubjectFlags { pin, subject })
    }

    fn version(&self, py: Python<'_>) -> Option<u64> {
        self.read(py, |page| page.version()).map(|at| at.get())
    }

    fn status<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        results::status(py, &self.with_client(py, Client::status))
    }

    fn is_from_node(&self, py: Python<'_>) -> bool {
        self.with_client(py, Client::status).source == Some(pennon_client::Source::Node)
    }

    fn flush(&self, py: Python<'_>, seconds: f64) -> PyResult<u64> {
        let timeout = duration("timeout", seconds)?;
        match &self.source {
            Source::Live(live) => live.flush(py, timeout),
            Source::Test(_) => Ok(0),
        }
    }

    fn note_fork(&self) {
        if let Source::Live(live) = &self.source {
            live.note_fork();
        }
    }

    fn close(&self, py: Python<'_>) {
        if let Source::Live(live) = &self.source {
            live.close(py);
        }
    }
}

fn duration(name: &str, seconds: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(seconds).map_err(|_| {
        PyValueError::new_err(format!(
            "{name} must be a non-negative number of seconds, not {seconds}"
        ))
    })
}

// The GIL orders the restart after a fork, and keeps attributes from changing while they are read.
#[pymodule(gil_used = true)]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    log::install();
    module.add_function(wrap_pyfunction!(os::limit_sigterm_delay, module)?)?;
    module.add_class::<Flags>()?;
    module.add_class::<SubjectFlags>()?;
    module.add_class::<testing::TestFlags>()
}
