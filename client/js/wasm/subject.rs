//! Reads what `src/subject.ts` writes: a flag key, a subject key, then named values.
//!
//! A text is a length and UTF-8. A value starts with a tag.

use pennon_evaluator::{Attribute, AttributeValue, Scalar};

/// In place of a one-byte length: a little-endian `u32` follows.
const LONG: u8 = 127;

const TEXT: u8 = 0;
const NUMBER: u8 = 1;
const FALSE: u8 = 2;
const TRUE: u8 = 3;
/// Decimal digits of an integer that fits 64 bits.
const INTEGER: u8 = 4;
/// Scalars up to an `END`.
const LIST: u8 = 5;

pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline(always)]
    fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*bytes)
    }

    #[inline(always)]
    pub(crate) fn text(&mut self) -> Option<&'a str> {
        let len = match self.bytes()? {
            [LONG] => u32::from_le_bytes(self.bytes()?),
            [len] => len.into(),
        };
        let bytes = self.0.split_off(..len as usize)?;
        if bytes.is_ascii() {
            // SAFETY: ASCII is valid UTF-8. The full check takes a tenth of a read.
            return Some(unsafe { str::from_utf8_unchecked(bytes) });
        }
        str::from_utf8(bytes).ok()
    }

    /// `None` at the end of a list.
    fn scalar(&mut self, [tag]: [u8; 1]) -> Option<Scalar> {
        match tag {
            TEXT => self.text().map(Scalar::from),
            NUMBER => Some(f64::from_le_bytes(self.bytes()?).into()),
            FALSE | TRUE => Some((tag == TRUE).into()),
            INTEGER => self.text()?.parse::<f64>().ok().map(Scalar::from),
            _ => None,
        }
    }

    fn owned(&mut self, tag: [u8; 1]) -> Option<Attribute> {
        match tag {
            [INTEGER] => {
                let digits = self.text()?;
                let signed = digits.parse::<i64>().map(Attribute::from);
                signed.or(digits.parse::<u64>().map(Attribute::from)).ok()
            }
            [LIST] => {
                let items = std::iter::from_fn(|| self.bytes().and_then(|tag| self.scalar(tag)));
                Some(Attribute::Many(items.collect()))
            }
            _ => self.scalar(tag).map(Attribute::One),
        }
    }
}

impl<'a> Iterator for Reader<'a> {
    type Item = (&'a str, AttributeValue<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let name = self.text()?;
        match self.bytes()? {
            [TEXT] => Some((name, self.text()?.into())),
            [NUMBER] => Some((name, f64::from_le_bytes(self.bytes()?).into())),
            [tag @ (FALSE | TRUE)] => Some((name, (tag == TRUE).into())),
            tag => Some((name, self.owned(tag)?.into())),
        }
    }
}
