//! Turns the id that an application gives an outcome into one that nodes take.
//!
//! Pages and every client must get the same result, in every release. `client/conformance/outcome-ids.json` has the cases.

const ID_LEN_MAX: usize = 64;

/// The text itself if a node takes it as an id, or else a 64-bit hash.
pub(super) fn encoded(text: &str) -> String {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte);
    if (1..=ID_LEN_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        return text.to_owned();
    }
    format!("{}-{}", hash(text, 0x85eb_ca6b), hash(text, 0xc2b2_ae35))
}

fn hash(text: &str, factor: u32) -> u32 {
    let mut hash: u32 = 1;
    for character in text.chars() {
        hash = (hash ^ (hash >> 15) ^ u32::from(character)).wrapping_mul(factor);
    }
    hash
}
