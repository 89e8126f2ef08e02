//! The bucketing algorithms, including those of other vendors. Frozen by `testdata/bucket-vendors.jsonl`.

use arrayvec::ArrayVec;
use serde::{Deserialize, Serialize};

use super::bucket::murmur3;

/// A bucketing algorithm. Stored by position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Scheme {
    /// Pennon's own, and flagd's second generation.
    #[default]
    Murmur3V1,
    /// The first 60 bits of SHA-1, scaled.
    LaunchDarkly,
    /// MurmurHash3 modulo the total.
    Unleash,
    /// The same with the seed of Unleash's variants.
    UnleashVariant,
    /// MurmurHash3 of the CBOR list `[salt, value]`, scaled.
    FlagdV3,
    /// MurmurHash3 of salt and value as one CBOR item, scaled.
    FlagdV3Value,
}

impl Scheme {
    /// Every algorithm with its name in policies.
    pub const ALL: &[(Scheme, &str)] = &[
        (Self::Murmur3V1, "murmur3-v1"),
        (Self::LaunchDarkly, "launchdarkly"),
        (Self::Unleash, "unleash"),
        (Self::UnleashVariant, "unleash-variant"),
        (Self::FlagdV3, "flagd-v3"),
        (Self::FlagdV3Value, "flagd-v3-value"),
    ];

    /// The name in policies.
    pub fn as_str(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// The algorithm with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|one| one.1 == name).map(|one| one.0)
    }

    /// The bucket of a text, below `total`.
    pub fn bucket(self, salt: &str, value: &str, total: u32) -> u32 {
        let (salt, value) = (salt.as_bytes(), value.as_bytes());
        let text = |len: usize| cbor_head(3, len as u64);
        match self {
            Self::Murmur3V1 => scale(murmur3(0, &[salt, value]), total),
            Self::Unleash => murmur3(0, &[salt, value]) % total.max(1),
            Self::UnleashVariant => murmur3(86_028_157, &[salt, value]) % total.max(1),
            Self::FlagdV3 => scale(
                murmur3(
                    0,
                    &[
                        &cbor_head(4, 2),
                        &text(salt.len()),
                        salt,
                        &text(value.len()),
                        value,
                    ],
                ),
                total,
            ),
            Self::FlagdV3Value => scale(
                murmur3(0, &[&text(salt.len() + value.len()), salt, value]),
                total,
            ),
            Self::LaunchDarkly => {
                let mut hash = sha1_smol::Sha1::from(salt);
                hash.update(value);
                let bytes = hash.digest().bytes();
                let first = u64::from_be_bytes(std::array::from_fn(|at| bytes[at])) >> 4;
                ((u128::from(first) * u128::from(total)) >> 60) as u32
            }
        }
    }

    /// The bucket of an integer, given as its decimal digits. Only CBOR tells it from text.
    pub(crate) fn bucket_integer(self, salt: &str, digits: &str, total: u32) -> u32 {
        match (self, salt, digits.parse::<i128>()) {
            (Self::FlagdV3Value, "", Ok(number)) => {
                let head = if number < 0 {
                    cbor_head(1, (-1 - number) as u64)
                } else {
                    cbor_head(0, number as u64)
                };
                scale(murmur3(0, &[&head]), total)
            }
            _ => self.bucket(salt, digits, total),
        }
    }
}

fn scale(hash: u32, total: u32) -> u32 {
    ((u64::from(hash) * u64::from(total)) >> 32) as u32
}

/// The shortest head of a CBOR item (RFC 8949).
fn cbor_head(major: u8, argument: u64) -> ArrayVec<u8, 9> {
    let (info, len) = match argument {
        0..24 => (argument as u8, 0),
        24..0x100 => (24, 1),
        0x100..0x1_0000 => (25, 2),
        0x1_0000..0x1_0000_0000 => (26, 4),
        _ => (27, 8),
    };
    [major << 5 | info]
        .into_iter()
        .chain(argument.to_be_bytes().into_iter().skip(8 - len))
        .collect()
}
