//! The arguments of `pennon.Client`. They are kept, to start again after a fork.

use std::path::PathBuf;

use pennon_client::{Client, ClientBuilder, Exposures, Polling, StalePolicy};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Options {
    urls: Vec<String>,
    environment: String,
    token: Option<String>,
    application: Option<String>,
    client_id: Option<String>,
    ca: Option<Vec<u8>>,
    proxy: Option<String>,
    cache_file: Option<PathBuf>,
    bootstrap: Option<Vec<u8>>,
    staleness_max: Option<f64>,
    stale_policy: String,
    polling: String,
    exposures: String,
}

impl Options {
    pub(crate) fn builder(&self) -> PyResult<ClientBuilder> {
        let polling = [
            ("auto", Polling::Auto),
            ("never", Polling::Never),
            ("only", Polling::Only),
        ];
        let exposures = [
            ("automatic", Exposures::Automatic),
            ("explicit", Exposures::Explicit),
            ("off", Exposures::Off),
        ];
        let mut builder = Client::builder(&self.urls)
            .environment(&self.environment)
            .stale_policy(stale_policy(&self.stale_policy)?)
            .polling(choose("polling", &self.polling, &polling)?)
            .exposures(choose("exposures", &self.exposures, &exposures)?);
        macro_rules! optional {
            ($($field:ident => $method:ident),*) => {$(
                if let Some(value) = &self.$field {
                    builder = builder.$method(value.clone());
                }
            )*};
        }
        optional!(
            token => token, application => application, client_id => client_id, ca => root_certificate,
            proxy => proxy, cache_file => cache_file, bootstrap => bootstrap
        );
        if let Some(seconds) = self.staleness_max {
            builder = builder.staleness_max(crate::duration("staleness_max", seconds)?);
        }
        Ok(builder)
    }
}

pub(crate) fn stale_policy(given: &str) -> PyResult<StalePolicy> {
    let policies = [
        ("serve-last-good", StalePolicy::ServeLastGood),
        ("return-default", StalePolicy::ReturnDefault),
    ];
    choose("stale_policy", given, &policies)
}

fn choose<T: Copy>(option: &str, given: &str, choices: &[(&str, T)]) -> PyResult<T> {
    let found = choices.iter().find(|(name, _)| *name == given);
    found.map(|(_, choice)| *choice).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        PyValueError::new_err(format!("{option} must be one of {names:?}, not {given:?}"))
    })
}
