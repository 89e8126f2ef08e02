//! Edits the subject lists of an encoded segment without decoding it.

use std::collections::HashSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::encoding::EncodedState;
use crate::model::document::Segment;
use crate::model::ids::{StateKind, Version};

/// What to do with subject keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberAction {
    /// Include them, and lift their exclusion.
    Add,
    /// Take them out of both lists.
    Remove,
    /// Exclude them, and take them out of the included list.
    Exclude,
}

/// An edit of a segment's `included` and `excluded` lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberEdit {
    /// What to do.
    pub action: MemberAction,
    /// The subject keys.
    pub ids: Vec<String>,
}

impl Segment {
    /// Edits its lists of subject keys, keeping their order.
    pub fn edit_members(&mut self, edit: &MemberEdit) {
        let lists = [
            (&mut self.included, MemberAction::Add),
            (&mut self.excluded, MemberAction::Exclude),
        ];
        for (keys, grown_by) in lists {
            if edit.action == grown_by {
                let mut seen: HashSet<&String> = keys.iter().collect();
                let new = edit.ids.iter().filter(|id| seen.insert(id));
                let new = Vec::from_iter(new.cloned());
                keys.extend(new);
            } else {
                let given: HashSet<&String> = edit.ids.iter().collect();
                keys.retain(|key| !given.contains(key));
            }
        }
    }
}

/// The effect of an edit on one list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListEdit<'a> {
    /// `included` or `excluded`.
    pub name: &'static str,
    /// Whether the list gains the keys; otherwise it loses them.
    pub grows: bool,
    /// The keys for which that is a change, sorted.
    pub keys: Vec<&'a str>,
    /// The length of the list afterwards.
    pub len: usize,
}

/// The rest of an encoded list of subject keys.
#[derive(Clone, Default)]
struct EncodedKeys<'a> {
    left: usize,
    rest: &'a [u8],
}

impl<'a> Iterator for EncodedKeys<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.left = self.left.checked_sub(1)?;
        let len = take_len(&mut self.rest)?;
        self.rest.split_off(..len)
    }

    fn count(self) -> usize {
        self.left
    }
}

impl EncodedState {
    /// The included and the excluded keys of a segment, each sorted. `None` for a flag.
    pub fn members(&self) -> Option<[impl Iterator<Item = &[u8]> + Default + Clone; 2]> {
        let (_, mut rest) = self.split_at_lists()?;
        let included = EncodedKeys {
            left: take_len(&mut rest)?,
            rest,
        };
        let mut excluded = included.clone();
        excluded.by_ref().for_each(drop);
        excluded.left = take_len(&mut excluded.rest)?;
        Some([included, excluded])
    }

    /// A segment's format, tag and key, and what follows the versions of its policy and its state.
    fn split_at_lists(&self) -> Option<(&[u8], &[u8])> {
        if self.kind() != StateKind::Segment {
            return None;
        }
        let (head, rest) = self.bytes().split_at_checked(13 + self.key().len())?;
        Some((head, rest.get(16..)?))
    }

    /// The segment that compiling the edited source at `version` would give, and what changed. `None` for a flag.
    pub fn with_members<'a>(
        &self,
        edit: &'a MemberEdit,
        version: Version,
    ) -> Option<(Bytes, [ListEdit<'a>; 2])> {
        let (head, mut rest) = self.split_at_lists()?;
        let mut ids: Vec<&str> = edit.ids.iter().map(String::as_str).collect();
        ids.sort_unstable();
        ids.dedup();
        let mut out = Vec::with_capacity(
            self.bytes().len() + ids.iter().map(|id| 8 + id.len()).sum::<usize>(),
        );
        out.extend_from_slice(head);
        out.extend([version.get().to_le_bytes(); 2].as_flattened());
        let mut list = |name, action| merge(name, edit.action == action, &ids, &mut rest, &mut out);
        let lists = [
            list("included", MemberAction::Add)?,
            list("excluded", MemberAction::Exclude)?,
        ];
        out.extend_from_slice(rest);
        Some((out.into(), lists))
    }
}

#[inline]
pub(super) fn take_len(bytes: &mut &[u8]) -> Option<usize> {
    let (len, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    usize::try_from(u64::from_le_bytes(*len)).ok()
}

/// Moves one sorted list from `rest` to `out`, with or without the sorted `ids`.
fn merge<'a>(
    name: &'static str,
    grows: bool,
    ids: &[&'a str],
    rest: &mut &[u8],
    out: &mut Vec<u8>,
) -> Option<ListEdit<'a>> {
    let (count, count_at) = (take_len(rest)?, out.len());
    out.extend([0; 8]);
    let (mut left, mut keys) = (count, Vec::new());
    // Unchanged entries are copied in runs.
    let mut run = *rest;
    for id in ids {
        let mut found = None;
        while left > 0 {
            let mut entry = *rest;
            let len = take_len(&mut entry)?;
            let (key, next) = entry.split_at_checked(len)?;
            if key >= id.as_bytes() {
                found = (key == id.as_bytes()).then_some(next);
                break;
            }
            (*rest, left) = (next, left - 1);
        }
        if found.is_some() == grows {
            continue;
        }
        keys.push(*id);
        out.extend_from_slice(&run[..run.len() - rest.len()]);
        match found {
            Some(next) => (*rest, left) = (next, left - 1),
            None => out.extend((id.len() as u64).to_le_bytes().iter().chain(id.as_bytes())),
        }
        run = *rest;
    }
    for _ in 0..left {
        let len = take_len(rest)?;
        *rest = rest.get(len..)?;
    }
    out.extend_from_slice(&run[..run.len() - rest.len()]);
    let len = if grows {
        count + keys.len()
    } else {
        count - keys.len()
    };
    out[count_at..count_at + 8].copy_from_slice(&(len as u64).to_le_bytes());
    Some(ListEdit {
        name,
        grows,
        keys,
        len,
    })
}
