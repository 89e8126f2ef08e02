//! `pennon._native`: the Rust client for the Python package, whose `_native.pyi` describes this interface.

mod live;
mod options;
mod results;
mod subject;
mod testing;

use std::sync::Arc;
use std::time::Duration;

use pennon_client::testing::TestClient;
use pennon_client::{Client, Page, Pinned};
use pyo3::exceptions::{PyTimeoutError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::live::Live;
use crate::options::Options;
use crate::subject::with_subject;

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
}

impl Flags {
    fn new(source: Source) -> Flags {
        let pinned = None;
        Flags { source, pinned }
    }

    #[inline]
    fn with_client<T>(&self, run: impl FnOnce(&Client) -> T) -> T {
        match &self.source {
            Source::Live(live) => run(&live.running().client),
            Source::Test(test) => run(test),
        }
    }

    #[inline]
    fn read<T>(&self, run: impl FnOnce(Page<'_>) -> T) -> T {
        match &self.pinned {
            Some(pinned) => run(pinned.page()),
            None => self.with_client(|client| client.read(run)),
        }
    }
}

#[pymethods]
impl Flags {
    #[new]
    fn start(options: Options, listener: Py<PyAny>) -> PyResult<Flags> {
        let live = Live::start(options, listener)?;
        Ok(Flags::new(Source::Live(Arc::new(live))))
    }

    fn value<'py>(
        &self,
        flag: &Bound<'py, PyAny>,
        key: &Bound<'py, PyAny>,
        attributes: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = flag.py();
        with_subject(flag, key, attributes, |flag, subject| {
            self.read(|page| results::value(py, page.evaluate(flag, subject).value()))
        })?
    }

    fn details<'py>(
        &self,
        flag: &Bound<'py, PyAny>,
        key: &Bound<'py, PyAny>,
        attributes: &Bound<'py, PyAny>,
        record: bool,
    ) -> PyResult<Bound<'py, PyDict>> {
        let py = flag.py();
        with_subject(flag, key, attributes, |flag, subject| {
            self.read(|page| {
                let evaluation = page.evaluate(flag, subject);
                if record {
                    self.with_client(|client| client.record_exposure(&evaluation, subject));
                }
                results::details(py, &evaluation)
            })
        })?
    }

    fn track(
        &self,
        metric: &Bound<'_, PyAny>,
        key: &Bound<'_, PyAny>,
        value: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        // The client counts a value that is not finite as dropped.
        let value = value.map(|value| value.extract().unwrap_or(f64::NAN));
        let none = key.py().None().into_bound(key.py());
        with_subject(metric, key, &none, |metric, subject| {
            self.with_client(|client| client.track(metric, subject, value));
        })
    }

    fn pin(&self) -> Flags {
        Flags {
            source: self.source.clone(),
            pinned: Some(self.with_client(Client::pin)),
        }
    }

    fn version(&self) -> Option<u64> {
        self.read(|page| page.version()).map(|at| at.get())
    }

    fn status<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        results::status(py, &self.with_client(Client::status))
    }

    fn flush(&self, py: Python<'_>, seconds: f64) -> PyResult<()> {
        let Source::Live(live) = &self.source else {
            return Ok(());
        };
        let (running, timeout) = (Arc::clone(&live.running()), duration("timeout", seconds)?);
        let flushed = py.detach(|| running.client.flush_exposures(timeout));
        flushed.map_err(|why| PyTimeoutError::new_err(why.to_string()))
    }

    fn close(&self, py: Python<'_>) {
        if let Source::Live(live) = &self.source {
            py.detach(|| live.close());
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
    module.add_class::<Flags>()?;
    module.add_class::<testing::TestFlags>()
}
