//! Compares the subject lists of two encoded states, without decoding the keys that both have.

use std::cmp::Ordering;

use bincode::Options;

use super::encoding::{EncodedState, STATE_LEN_MAX, positional};
use super::members::take_len;
use super::patch::common_prefix;
use super::state::{EvaluationState, PrerequisiteState, VariantState};
use crate::model::extended::Extended;
use crate::model::ids::StateKind;

/// The marks of a segment's keys. A key can have both.
pub(crate) const INCLUDED: u32 = 1;
pub(crate) const EXCLUDED: u32 = 2;

/// The mark of a flag's target.
pub(crate) fn target_mark(variant: u32) -> u32 {
    variant.saturating_add(1)
}

/// How a state differs from an earlier one.
pub(crate) struct ListChanges<'a> {
    /// The new state, with at most one key in each list.
    pub(crate) outline: Extended<EvaluationState>,
    pub(crate) toggled: Vec<Toggle<'a>>,
    /// The lists of the new state.
    lists: Vec<Cursor<'a>>,
}

/// A key gains or loses a mark.
pub(crate) struct Toggle<'a> {
    pub(crate) key: &'a str,
    pub(crate) mark: u32,
    pub(crate) is_gained: bool,
}

/// The rest of a list, followed by the rest of its state.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    rest: &'a [u8],
    left: usize,
    /// Of all its keys. A target has its variant instead.
    mark: Option<u32>,
    previous: Option<&'a [u8]>,
}

impl<'a> Cursor<'a> {
    fn open(mut rest: &'a [u8], mark: Option<u32>) -> Option<Self> {
        let left = take_len(&mut rest)?;
        Some(Self {
            rest,
            left,
            mark,
            previous: None,
        })
    }

    /// `None` at the end, and if the bytes are cut off.
    #[inline]
    fn take(&mut self) -> Option<(&'a [u8], u32)> {
        self.left = self.left.checked_sub(1)?;
        let len = take_len(&mut self.rest)?;
        let key = self.rest.split_off(..len)?;
        self.previous = Some(key);
        let mark = match self.mark {
            Some(mark) => mark,
            None => target_mark(u32::from_le_bytes(
                self.rest.split_off(..4)?.try_into().ok()?,
            )),
        };
        Some((key, mark))
    }

    fn peek(mut self) -> Option<(&'a [u8], u32)> {
        self.take()
    }

    /// Appends a list of only the next key.
    fn write_first(self, out: &mut Vec<u8>) {
        let mut after = self;
        out.extend(u64::from(after.take().is_some()).to_le_bytes());
        out.extend(&self.rest[..self.rest.len() - after.rest.len()]);
    }

    /// Moves both past the entries that they start with.
    fn skip_same(&mut self, other: &mut Self) {
        let len_min = self.rest.len() - common_prefix(self.rest, other.rest);
        let left_min = self.left.saturating_sub(other.left);
        let (mut same, mut ahead) = (*self, *self);
        while ahead.left > left_min && ahead.take().is_some() && ahead.rest.len() >= len_min {
            same = ahead;
        }
        other.rest = &other.rest[self.rest.len() - same.rest.len()..];
        other.left -= self.left - same.left;
        *self = same;
    }
}

/// Notes the entries that only one list has. `old` is valid, so only those need a check.
fn compare<'a>(
    old: &mut Cursor<'a>,
    new: &mut Cursor<'a>,
    toggled: &mut Vec<Toggle<'a>>,
    toggled_max: usize,
) -> Option<()> {
    while toggled.len() <= toggled_max {
        // A new key may equal the old one that follows it.
        if new.left > 0 && Some(new.peek()?.0) <= new.previous {
            return None;
        }
        let order = match (old.peek(), new.peek()) {
            (None, None) => return Some(()),
            (Some(was), Some(now)) => was.cmp(&now),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
        };
        if order.is_eq() {
            new.skip_same(old);
            continue;
        }
        let (key, mark) = if order.is_lt() {
            old.take()
        } else {
            new.take()
        }?;
        toggled.push(Toggle {
            key: str::from_utf8(key).ok()?,
            mark,
            is_gained: order.is_gt(),
        });
    }
    None
}

impl EncodedState {
    /// The bytes before the lists of subject keys, the rest, and the highest valid mark.
    fn split_at_subjects(&self) -> Option<(&[u8], &[u8], u32)> {
        /// The fields of a flag from its versions to its prerequisites.
        type FlagHead<'a> = (
            [u64; 3],
            u32,
            Vec<VariantState>,
            u32,
            &'a str,
            u32,
            [bool; 3],
            Vec<PrerequisiteState>,
        );
        let key_end = 13 + self.key().len();
        let (len, mark_max) = match self.kind() {
            StateKind::Flag => {
                let options = || positional(STATE_LEN_MAX as u64).allow_trailing_bytes();
                let head: FlagHead<'_> =
                    options().deserialize(self.bytes().get(key_end..)?).ok()?;
                (
                    options().serialized_size(&head).ok()? as usize,
                    head.2.len() as u32,
                )
            }
            _ => (16, EXCLUDED),
        };
        let (head, rest) = self.bytes().split_at_checked(key_end + len)?;
        Some((head, rest, mark_max))
    }

    /// How it differs from a valid earlier state with its key. `None` if too many keys differ, or if it may be invalid.
    pub(crate) fn changes_since<'a>(
        &'a self,
        old: &'a Self,
        toggled_max: usize,
    ) -> Option<ListChanges<'a>> {
        let (_, mut old_rest, old_mark_max) = old.split_at_subjects()?;
        let (head, mut rest, mark_max) = self.split_at_subjects()?;
        if self.bytes().len() > STATE_LEN_MAX || mark_max < old_mark_max {
            return None;
        }
        let marks: &[_] = match self.kind() {
            StateKind::Flag => &[None],
            _ => &[Some(INCLUDED), Some(EXCLUDED)],
        };
        let (mut outline, mut toggled) = (head.to_vec(), Vec::new());
        let mut lists = Vec::new();
        for mark in marks {
            let mut old = Cursor::open(old_rest, *mark)?;
            let mut new = Cursor::open(rest, *mark)?;
            new.write_first(&mut outline);
            lists.push(new);
            compare(&mut old, &mut new, &mut toggled, toggled_max)?;
            (old_rest, rest) = (old.rest, new.rest);
        }
        outline.extend(rest);
        let outline = Extended::decode(&outline).ok()?;
        toggled
            .iter()
            .all(|one| one.mark <= mark_max)
            .then_some(ListChanges {
                outline,
                toggled,
                lists,
            })
    }

    /// For each list of a segment, the first keys that it kept, lost and gained since an earlier state.
    pub fn member_samples<'a>(
        &'a self,
        old: &'a Self,
        len_max: usize,
    ) -> Option<Vec<[Vec<&'a [u8]>; 3]>> {
        let ListChanges { toggled, lists, .. } = self.changes_since(old, usize::MAX)?;
        let sample = |mut list: Cursor<'a>| {
            let [mut lost, mut gained] = [false, true].map(|is_gained| {
                let own = toggled
                    .iter()
                    .filter(|one| Some(one.mark) == list.mark && one.is_gained == is_gained);
                Vec::from_iter(own.map(|one| one.key.as_bytes()))
            });
            let keys = std::iter::from_fn(|| Some(list.take()?.0));
            let kept = keys
                .filter(|key| gained.binary_search(key).is_err())
                .take(len_max)
                .collect();
            lost.truncate(len_max);
            gained.truncate(len_max);
            [kept, lost, gained]
        };
        Some(lists.into_iter().map(sample).collect())
    }

    /// Decodes a valid state with at most one key in each list.
    pub(crate) fn outline(&self) -> Option<Extended<EvaluationState>> {
        Some(self.changes_since(self, 0)?.outline)
    }
}
