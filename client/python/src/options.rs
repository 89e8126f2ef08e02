//! The arguments of `pennon.Client`. They are kept, to start again after a fork.

use std::path::PathBuf;
use std::time::Duration;

use pennon_client::{Client, ClientBuilder, Exposures, Polling, StalePolicy};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Options {
    urls: Vec<String>,
    fallback_urls: Vec<String>,
    environment: String,
    token: Option<String>,
    token_file: Option<PathBuf>,
    application: Option<String>,
    client_id: Option<String>,
    service: String,
    service_version: Option<String>,
    host: Option<String>,
    on_demand: bool,
    live_review: bool,
    ca: Option<Vec<u8>>,
    ca_file: Option<PathBuf>,
    proxy: Option<String>,
    cache_file: Option<PathBuf>,
    bootstrap: Option<Vec<u8>>,
    staleness_max: Option<f64>,
    stale_policy: String,
    polling: String,
    exposures: String,
    exposure_capacity: Option<i64>,
    fork_timeout: f64,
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
            .fallback_urls(&self.fallback_urls)
            .environment(&self.environment)
            .language("python")
            .service(&self.service)
            .on_demand(self.on_demand)
            .live_review(self.live_review)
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
            token => token, token_file => token_file, application => application, client_id => client_id,
            service_version => service_version, host => host, proxy => proxy, cache_file => cache_file, bootstrap => bootstrap
        );
        if let Some(pem) = &self.ca {
            builder = builder.root_certificate_from(pem.clone(), self.ca_file.as_deref());
        }
        if let Some(capacity) = self.exposure_capacity {
            // The builder rejects zero, and names the range.
            builder = builder.exposure_capacity(usize::try_from(capacity).unwrap_or(0));
        }
        if let Some(seconds) = self.staleness_max {
            builder = builder.staleness_max(crate::duration("staleness_max", seconds)?);
        }
        Ok(builder)
    }

    /// As `builder`, for a process that may have dropped the privileges to read the token file. Also returns a warning.
    pub(crate) fn restart_builder(&self) -> PyResult<(ClientBuilder, Option<String>)> {
        let builder = self.builder()?;
        if let (Some(path), Some(token)) = (&self.token_file, &self.token)
            && let Err(why) = pennon_client::read_text(path)
        {
            let warning = format!(
                "cannot read the token file {path:?}, so this process keeps the first token: {why}"
            );
            return Ok((builder.token(token), Some(warning)));
        }
        Ok((builder, None))
    }

    pub(crate) fn fork_timeout(&self) -> PyResult<Duration> {
        crate::duration("fork_timeout", self.fork_timeout)
    }

    pub(crate) fn endpoints(&self) -> u64 {
        self.urls.len() as u64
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
