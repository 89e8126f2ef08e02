//! The gzip content coding, for snapshots and bulk evaluations.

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
    const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    (body.len() >= LEN_MIN).then(|| {
        let trailer = [crc32fast::hash(body), body.len() as u32].map(u32::to_le_bytes);
        [
            &HEADER,
            &*miniz_oxide::deflate::compress_to_vec(body, 3),
            trailer.as_flattened(),
        ]
        .concat()
    })
}
