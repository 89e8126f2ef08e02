//! Builds every HTTP request of a client. The host adds the endpoint and sends it.

use std::fmt;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use pennon_evaluator::wire::{
    HEADER_CLIENT_INSTANCE, HEADER_ENCODINGS, HEADER_STATE_FORMAT, HEADER_USAGE, MEDIA_TYPE_FRAMES,
};
use pennon_evaluator::{STATE_FORMAT_MAX, Version};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use crate::error::Error;
use crate::exposures::uploads::Upload;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// For how long the same events have been sent.
const TRIED_FOR: HeaderName = HeaderName::from_static("pennon-tried-for");

/// What stays as it is in a path segment: a key may hold `/` and `:`, which mean something else
/// there.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Encodes a key for use as one segment of a path or one value of a query.
pub fn segment(key: &str) -> impl fmt::Display + '_ {
    utf8_percent_encode(key, SEGMENT)
}

/// What is sent, to whichever endpoint.
#[derive(Clone, Debug)]
pub struct Outgoing {
    pub method: Method,
    /// Path and query, beginning with a slash.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Makes the value of an `Authorization` header.
pub fn bearer(token: &str) -> Result<HeaderValue, Error> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
        .map_err(|_| Error::settings("the token contains an invalid character"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Makes the headers of every request.
pub fn headers(token: Option<&HeaderValue>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(token) = token {
        headers.insert(AUTHORIZATION, token.clone());
    }
    headers
}

/// What identifies a running client in its requests.
#[derive(Clone, Copy)]
pub struct Requests<'a> {
    pub environment: &'a str,
    pub application: Option<&'a str>,
    pub client_id: &'a str,
    /// Unique to this client in this process.
    pub instance: u64,
    /// The `Authorization` header.
    pub token: Option<&'a HeaderValue>,
}

impl Requests<'_> {
    /// Opens a stream of binary frames.
    pub fn stream(&self, since: Option<Version>, cluster_id: Option<&str>) -> Outgoing {
        let mut request = self.get("stream?", HeaderValue::from_static(MEDIA_TYPE_FRAMES));
        if let Some(since) = since {
            request.path += &format!("&since={since}");
        }
        if let Some(cluster_id) = cluster_id {
            request.path += &format!("&cluster={}", segment(cluster_id));
        }
        request
    }

    /// Polls once.
    pub fn poll(&self, since: Option<Version>, cluster_id: Option<&str>) -> Outgoing {
        let mut request = self.get("snapshot?consistency=stale&", JSON);
        // A version means something only beside its cluster.
        if let Some((since, cluster_id)) = since.zip(cluster_id) {
            request.path += &format!("&since={since}&cluster={}", segment(cluster_id));
            if let Ok(tag) = HeaderValue::from_str(&format!("\"{since}\"")) {
                request.headers.insert(IF_NONE_MATCH, tag);
            }
        }
        request
    }

    /// Acknowledges a version.
    pub fn receipt(&self, version: Version) -> Outgoing {
        let body = json!({ "client": self.client_id, "version": version }).to_string();
        post(self.environment, "receipts", self.headers(), body)
    }

    /// Reports evaluation counts.
    pub(crate) fn usage_counts(&self, report: serde_json::Value) -> Outgoing {
        post(
            self.environment,
            "usage",
            self.headers(),
            report.to_string(),
        )
    }

    /// `resource` ends where the next query parameter can follow.
    fn get(&self, resource: &str, accept: HeaderValue) -> Outgoing {
        let (environment, client) = (segment(self.environment), segment(self.client_id));
        let mut path = format!("/v1/environments/{environment}/{resource}client={client}");
        if let Some(application) = self.application {
            path += &format!("&app={}", segment(application));
        }
        let mut headers = self.headers();
        headers.insert(ACCEPT, accept);
        Outgoing {
            method: Method::GET,
            path,
            headers,
            body: Bytes::new(),
        }
    }

    /// The headers of streams, polls and receipts.
    fn headers(&self) -> HeaderMap {
        let mut headers = headers(self.token);
        headers.insert(HEADER_CLIENT_INSTANCE, self.instance.into());
        headers.insert(HEADER_USAGE, HeaderValue::from_static("2"));
        headers.insert(
            HEADER_ENCODINGS,
            HeaderValue::from_static("patch, deflate, visibility"),
        );
        headers.insert(HEADER_STATE_FORMAT, u16::from(STATE_FORMAT_MAX).into());
        headers
    }
}

/// Uploads a batch of events.
pub fn upload(environment: &str, token: Option<&HeaderValue>, upload: Upload) -> Outgoing {
    let mut headers = headers(token);
    let tried = upload.tried.map(|tried| format!("{}ms", tried.as_millis()));
    if let Some(tried) = tried.and_then(|tried| HeaderValue::from_str(&tried).ok()) {
        headers.insert(TRIED_FOR, tried);
    }
    post(environment, upload.collection, headers, upload.body)
}

fn post(environment: &str, resource: &str, mut headers: HeaderMap, body: String) -> Outgoing {
    headers.insert(CONTENT_TYPE, JSON);
    Outgoing {
        method: Method::POST,
        path: format!("/v1/environments/{}/{resource}", segment(environment)),
        headers,
        body: body.into(),
    }
}
