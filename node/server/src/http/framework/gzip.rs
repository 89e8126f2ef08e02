//! The gzip content coding, for snapshots and bulk evaluations.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http::header::ACCEPT_ENCODING;

/// Shorter bodies are not worth compressing.
pub(crate) const LEN_MIN: usize = 4 << 10;

pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = weight
            .split_once('=')
            .and_then(|(_, weight)| weight.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0)
    })
}

/// A body as one gzip member (RFC 1952), if it is long enough.
pub(crate) fn compress(body: &[u8]) -> Option<Vec<u8>> {
    if body.len() < LEN_MIN {
        return None;
    }
    // Writing to memory does not fail. If it did, the caller would send the plain body.
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(3));
    encoder.write_all(body).ok()?;
    encoder.finish().ok()
}
