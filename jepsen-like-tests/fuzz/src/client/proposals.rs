//! The frames of a live review. Their states are refused, or can be compared with the served ones for any subject.

use pennon_evaluator::ProposedSnapshots;
use pennon_evaluator::wire::{
    Ages, Frame, FrameDecoder, ProposalMessage, SharedFrame, StreamMessage,
};

use crate::targets::{Seen, USING_PATTERNS, frames, seeds};

pub(crate) fn proposal(bytes: &[u8], seen: &mut Seen) {
    let mut frame = bytes.to_vec();
    frames::sealed(&mut frame);
    let (_, served) = seeds::base();
    USING_PATTERNS.bounds(bytes.len(), || {
        let mut decoder = FrameDecoder::new(64 << 10);
        decoder.push(&frame);
        let Ok(Some(Frame::Proposal(message))) = decoder.pull_frame() else {
            return seen.note("unreadable");
        };
        let Ok(both) = ProposedSnapshots::new(served, &message.upserts, &message.removals) else {
            return seen.note("refused");
        };
        for flag in &message.flags {
            for subject in seeds::subjects() {
                let _ = both.compare(flag, subject, None, Some(0));
                seen.note("compared");
            }
        }
    });
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let StreamMessage::Snapshot { states, .. } = StreamMessage::snapshot(&seeds::base().0) else {
        unreachable!();
    };
    let frames = states.into_iter().map(|state| {
        let mut message = ProposalMessage::default();
        message.flags = vec!["f".into(), "base".into()];
        message.upserts = vec![state];
        let frame = SharedFrame::proposal(&message).unwrap();
        let bytes = [&frame.header(Ages::default())[..], frame.body()].concat();
        let mut seen = Seen::default();
        proposal(&bytes, &mut seen);
        assert!(
            seen.0.contains_key("compared"),
            "a valid proposal is refused"
        );
        bytes
    });
    frames.collect()
}
