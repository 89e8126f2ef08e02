//! Sends the proposals of live reviews on a stream, whenever it has nothing else to send.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use pennon_editing::live::{BYTES_MAX, Proposal};
use pennon_evaluator::wire::{ProposalMessage, SharedEvent, SharedFrame};

use super::channel::{Encoded, Encoding};
use super::{PublishedView, Streaming};
use crate::protocol::clients::ClientKey;
use crate::streams::json::JsonEncodings;

/// Several heartbeats, with which a stream renews it.
const CLIENT_LEASE_MS: u64 = 10_000;
const RENEWAL: Duration = Duration::from_secs(3);
/// JSON, and the inputs that an application lacks, make a message longer than its proposal.
const MESSAGE_LEN_MAX: usize = 4 * BYTES_MAX;

/// A client that takes proposals.
pub struct Participant {
    service: String,
    client: ClientKey,
    /// By proposal: when its lease was last sent, and the stream's place in the review.
    sent: BTreeMap<String, (Duration, Arc<()>)>,
}

impl Participant {
    pub fn new(service: String, client: ClientKey) -> Self {
        Self {
            service,
            client,
            sent: BTreeMap::new(),
        }
    }
}

/// A proposal for the streams of one scope and encoding.
struct EncodedProposal {
    proposal: Weak<Proposal>,
    encoding: Encoding,
    message: OnceLock<Encoded>,
}

#[derive(Default)]
pub(super) struct EncodedProposals(Mutex<Vec<Arc<EncodedProposal>>>);

impl Streaming {
    /// Queues at most one message, so that a change can come before the next. The client has what is shown.
    pub(super) fn queue_proposal(&mut self, published: &PublishedView, now: Duration) -> bool {
        let Some(mut participant) = self.participant.take() else {
            return false;
        };
        let message = self.next_proposal(&mut participant, published, now);
        self.participant = Some(participant);
        message
            .inspect(|message| self.queue(published, message))
            .is_some()
    }

    fn next_proposal(
        &self,
        participant: &mut Participant,
        published: &PublishedView,
        now: Duration,
    ) -> Option<Encoded> {
        let leases = self.open.hub.leases.of(&published.scope.environment);
        let renewal = |id: &str, lease_ms| {
            let mut message = ProposalMessage::default();
            message.id = id.into();
            encode(self.subscription.encoding, published, message, lease_ms)
        };
        let is_running = |id: &str| {
            leases
                .iter()
                .any(|one| one.proposal.id == id && one.proposal.fits(&published.view))
        };
        if let Some((id, _)) = participant
            .sent
            .extract_if(.., |id, _| !is_running(id))
            .next()
        {
            return renewal(&id, 0);
        }
        if let Some((id, (sent, _))) = participant
            .sent
            .iter_mut()
            .find(|(_, (sent, _))| *sent + RENEWAL <= now)
        {
            *sent = now;
            return renewal(id, CLIENT_LEASE_MS);
        }
        for lease in &leases {
            let proposal = &lease.proposal;
            if !participant.sent.contains_key(&proposal.id)
                && let Some(seat) = lease.admit(&participant.service, &participant.client)
                && proposal.fits(&published.view)
                && let Some(message) = self.encoded_proposal(published, proposal)
            {
                participant.sent.insert(proposal.id.clone(), (now, seat));
                return Some(message);
            }
        }
        None
    }

    /// The first call has another task encode it and wake the streams, so that none of them waits for that.
    fn encoded_proposal(
        &self,
        published: &PublishedView,
        proposal: &Arc<Proposal>,
    ) -> Option<Encoded> {
        let encoding = self.subscription.encoding;
        let weak = Arc::downgrade(proposal);
        let mut all = self
            .open
            .channel
            .proposals
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all
            .iter()
            .find(|one| one.proposal.ptr_eq(&weak) && one.encoding == encoding)
        {
            return known.message.get().cloned();
        }
        let slot = Arc::new(EncodedProposal {
            proposal: weak,
            encoding,
            message: OnceLock::new(),
        });
        all.retain(|one| one.proposal.strong_count() > 0);
        all.push(slot.clone());
        let channel = self.open.channel.clone();
        let published = published.clone();
        let proposal = proposal.clone();
        let work = move || {
            let message = proposal.message(&published.view, published.scope.application.as_deref());
            if !message.flags.is_empty()
                && let Some(encoded) = encode(encoding, &published, message, CLIENT_LEASE_MS)
            {
                slot.message.get_or_init(|| encoded);
                channel.wake();
            }
        };
        let blocking = self.blocking;
        tokio::spawn(async move { blocking.run(work).await });
        None
    }
}

fn encode(
    encoding: Encoding,
    published: &PublishedView,
    mut message: ProposalMessage,
    lease_ms: u64,
) -> Option<Encoded> {
    message.lease_ms = lease_ms;
    let json = JsonEncodings {
        tables: true,
        edits: false,
    };
    let encoded = match encoding {
        Encoding::Frames => SharedFrame::proposal(&message)
            .ok()
            .map(|frame| Encoded::Frame(frame.into())),
        Encoding::Events => {
            SharedEvent::proposal(&published.scope.environment, &message, json.encoder())
                .ok()
                .map(|event| Encoded::Event(event.into()))
        }
    };
    let encoded = encoded.filter(|encoded| encoded.len() <= MESSAGE_LEN_MAX);
    if encoded.is_none() {
        // The review shows their services as unknown.
        tracing::warn!(proposal = message.id, scope = ?published.scope, ?encoding, "a proposal is too large for some streams");
    }
    encoded
}
