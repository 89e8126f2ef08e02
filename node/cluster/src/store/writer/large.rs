//! A large change set is an entry of its own, and is planned on another thread.
//!
//! A kill switch that arrives meanwhile is committed first. A plan is valid only at its base version (D2), so the change
//! set is then planned again.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use pennon_raft_store::command::{Batch, Outcome};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{DraftBatch, Planned, Request};
use tokio::time::Instant;

use super::{QUEUED, TAKEN, Task, Written, claim, stamp};
use crate::offload;

/// How long after the first kill switch further ones interrupt a change set. Without a bound they could starve it.
const YIELDS_FOR: Duration = Duration::from_secs(5);

enum Plan {
    /// The outcome, and the entry unless it is too long to encode.
    Propose(Outcome, Option<Bytes>),
    /// The outcome changes nothing.
    Prove(Outcome),
}

/// `None` cannot happen: only a draft with other change sets defers one.
fn plan(view: &MachineView, request: &Request, now_ms: u64) -> Option<Plan> {
    let mut draft = DraftBatch::on(view).at(now_ms);
    match draft.plan(request) {
        Planned::Batched(item, outcome) => {
            let batch = Batch {
                base: draft.base(),
                time_ms: stamp(view, now_ms),
                items: vec![item],
            };
            Some(Plan::Propose(outcome, view.encode_batch(batch).ok()))
        }
        Planned::Answered(outcome) => Some(Plan::Prove(outcome)),
        Planned::Later => None,
    }
}

impl Task {
    /// Decides the first change set of the backlog, or leaves it there behind a kill switch.
    pub(super) async fn large_change_set(&mut self, view: MachineView) {
        let Some(first) = self.backlog.front() else {
            return;
        };
        if !claim(&first.taken, TAKEN) {
            self.backlog.pop_front();
            return; // Given up by its caller.
        }
        let request = first.request.clone();
        let yields_until = first.interrupted.map(|at| at + YIELDS_FOR);
        let mut planning = pin!(self.planning(&view, &request));
        let planned = loop {
            let yields = yields_until.is_none_or(|until| Instant::now() < until);
            if yields && self.is_overtaken(&view, &request) {
                return;
            }
            tokio::select! {
                biased;
                planned = &mut planning => break planned,
                () = self.urgency.raised.notified(), if yields => {}
            }
        };
        let Some(waiting) = self.backlog.pop_front() else {
            return;
        };
        match planned {
            Some(Plan::Propose(outcome, entry)) => {
                self.commit(entry, vec![(waiting, outcome)]).await;
            }
            Some(Plan::Prove(outcome)) => self.prove(&view, vec![(waiting, outcome)]).await,
            None => drop(waiting.answer.send(Written::Busy)),
        }
    }

    /// An abandoned plan runs to its end. The next waits for that, because each can take gigabytes.
    fn planning(
        &self,
        view: &MachineView,
        request: &Arc<Request>,
    ) -> impl Future<Output = Option<Plan>> + use<> {
        let (view, request) = (view.clone(), request.clone());
        let (planner, clock) = (self.planner.clone(), self.clock.clone());
        async move {
            let turn = planner.lock_owned().await;
            let work = move || {
                let _turn = turn;
                plan(&view, &request, clock.unix_ms())
            };
            offload::detached(work).await.flatten()
        }
    }

    /// Moves queued kill switches to the front. True if one has passed this change set.
    fn is_overtaken(&mut self, view: &MachineView, request: &Arc<Request>) -> bool {
        if !self.urgency.is_raised.swap(false, Ordering::AcqRel) {
            return false;
        }
        self.move_kill_switches_first(view);
        let mut backlog = self.backlog.iter_mut().enumerate();
        match backlog.find(|(_, waiting)| Arc::ptr_eq(&waiting.request, request)) {
            Some((1.., waiting)) => {
                waiting.taken.store(QUEUED, Ordering::Release);
                waiting.interrupted.get_or_insert_with(Instant::now);
                true
            }
            _ => false,
        }
    }
}
