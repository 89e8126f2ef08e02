//! The rounds of peer calls that make up one receipt for one environment.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use pennon_cluster::store::replica;
use pennon_evaluator::{Environment, EnvironmentKey, Version};
use pennon_raft_store::raft::MemberStatus;
use tokio::time::Instant;

use super::settlement::{Target, Unsettled};
use super::{
    Delivery, Findings, Heard, Lost, ON_DEMAND_MS, ROSTER_POSITION, Tallied, Tracker,
    UNTRACKED_STREAM_MS, left_of, merge, pages, relays, tally,
};
use crate::protocol::calls;
use crate::protocol::clients::ClientList;
use crate::protocol::messages::TallyQuery;
use crate::protocol::relays::{RELAY_PARTS, RelayPart};

pub(super) struct Inquiry<'a> {
    tracker: &'a Tracker,
    environment: &'a EnvironmentKey,
    version: Version,
    /// Sorted by name.
    members: Vec<MemberStatus>,
    query: TallyQuery,
}

impl<'a> Inquiry<'a> {
    pub(super) fn new(
        tracker: &'a Tracker,
        environment: &'a EnvironmentKey,
        version: Version,
    ) -> Self {
        let mut members = tracker.replica.raft.status().members;
        members.sort_by(|a, b| a.member.name.cmp(&b.member.name));
        let query = pages::first_query();
        Self {
            tracker,
            environment,
            version,
            members,
            query,
        }
    }

    /// Asks every member, each of which waits for its own clients until the deadline.
    pub(super) async fn run(mut self, deadline: Instant) -> Findings {
        let heard = self.ask_members(|_| true, deadline).await;
        let heard = self.refine(heard).await;
        self.merge_pages(heard).await
    }

    /// Asks again until the reports can be merged: first for the lists that other members keep, then about the names in them.
    async fn refine(&mut self, mut heard: Vec<Heard>) -> Vec<Heard> {
        for round in 0.. {
            let is_cut = heard.iter().any(|member| member.next.is_some());
            let mut query = self.query.clone();
            query.members = self.kept_elsewhere(&heard);
            if is_cut || heard.iter().any(|member| member.counted.is_some()) {
                query.clients = tally::suspects(&heard, self.version);
                query.all |= is_cut || query.clients.len() > tally::SUSPECTS_MAX;
            }
            if query.all {
                query.clients.clear();
            }
            // A summary cannot be continued by pages, since its count includes their clients.
            let needs_pages = is_cut && !self.query.all;
            if query == self.query || round >= 2 && !needs_pages {
                break;
            }
            self.query = query;
            heard = self.ask_again(&heard).await;
        }
        heard
    }

    /// Merges the first page, which is in `heard`, all further ones, and the relays' reports.
    async fn merge_pages(&mut self, mut heard: Vec<Heard>) -> Findings {
        let Self {
            tracker,
            environment,
            version,
            ..
        } = *self;
        let mut delivery = Delivery::default();
        let members = heard.iter().filter(|one| one.said.is_some());
        let members = members
            .map(|one| (one.name.clone(), one.roster_position))
            .collect();
        let mut from = pages::first();
        let mut unsettled = Unsettled::default();
        let (relayed, target) = loop {
            let next = pages::align(&mut heard, &from);
            let relayed = relays::latest(heard.iter_mut().flat_map(|one| one.relays.drain(..)));
            let bound = self.bound_ms(&heard, &relayed);
            let since = tracker
                .replica
                .now()
                .saturating_sub(tracker.hub.reached(version));
            let left = left_of(bound, u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
            let target = Target {
                environment,
                version,
                bound_ms: bound,
                left_ms: left,
            };
            unsettled.add_members(&heard, target);
            let mut page = merge(environment, version, &heard, bound, left);
            // Every page repeats that count.
            page.unnamed = page.unnamed.saturating_sub(delivery.unnamed);
            delivery.add(page);
            let Some(next) = next else {
                break (relayed, target);
            };
            from = next;
            self.query.tail.set(&pages::FROM, &from);
            heard = self.ask_again(&heard).await;
        };
        delivery
            .laggards
            .sort_by(|a, b| (a.lag, &a.id).cmp(&(b.lag, &b.id)));
        let awaits_relays = relayed.iter().any(|part| relays::is_awaited(part, version));
        let attached = relayed.iter().filter(|part| relays::is_attached(part));
        let relays = attached.map(|part| (part.run, part.sequence)).collect();
        let times = [target.bound_ms, target.left_ms];
        for part in relayed {
            unsettled.add_relay(&part, target);
            relays::add(&mut delivery, part, environment, version, times);
        }
        Findings {
            delivery,
            tallied: Tallied { members, relays },
            awaits_relays,
            unsettled,
        }
    }

    /// Another round, without waiting, to the members that answered.
    async fn ask_again(&self, heard: &[Heard]) -> Vec<Heard> {
        self.ask_members(|at| heard[at].said.is_some(), Instant::now())
            .await
    }

    fn member_ids(&self) -> BTreeSet<u64> {
        self.members.iter().map(|member| member.id).collect()
    }

    /// The silent members whose client lists this node does not keep.
    fn kept_elsewhere(&self, heard: &[Heard]) -> Vec<u64> {
        let ids = self.member_ids();
        let silent = self.members.iter().zip(heard).filter(|(member, heard)| {
            heard.said.is_none()
                && !tally::keepers(&ids, member.id).any(|id| id == self.tracker.replica.node)
        });
        silent.map(|(member, _)| member.id).collect()
    }

    /// The greatest staleness bound that any client may go by.
    fn bound_ms(&self, heard: &[Heard], relayed: &[RelayPart]) -> u64 {
        let ids = self.member_ids();
        let answers = |id| {
            self.members
                .iter()
                .zip(heard)
                .any(|(member, heard)| member.id == id && heard.said.is_some())
        };
        let is_unknown = |id: &u64| !answers(*id) && !tally::keepers(&ids, *id).any(answers);
        // Without its keepers, nobody knows which bound a member told its clients. (I5)
        let untold = if ids.iter().any(is_unknown) {
            Environment::STALENESS_BOUND_MS_RANGE.1
        } else {
            0
        };
        let view = self.tracker.replica.raft.view();
        let bound = replica::environment(&view, self.environment).unwrap_or_default();
        // Who was cut off before it was lowered does not know. (I5)
        let told = heard
            .iter()
            .map(Heard::bound_ms)
            .chain(relayed.iter().map(|part| part.bound_ms))
            .max()
            .unwrap_or(0);
        bound.staleness_bound_ms.max(told).max(untold)
    }

    /// One round of calls, to the members at the positions that `asks` selects.
    async fn ask_members(&self, asks: impl Fn(usize) -> bool, deadline: Instant) -> Vec<Heard> {
        let Self {
            tracker,
            environment,
            version,
            ref members,
            ref query,
        } = *self;
        let calls = members.iter().enumerate().map(|(at, member)| {
            let is_asked = asks(at);
            async move {
                let tally = match member.id == tracker.replica.node {
                    _ if !is_asked => None,
                    true => Some(tracker.tally(environment, version, query, deadline).await),
                    false => {
                        calls::tally(
                            &tracker.peers,
                            member,
                            environment,
                            version,
                            query,
                            deadline,
                        )
                        .await
                    }
                };
                (tally, tracker.replica.now())
            }
        });
        let mut tallies = join_all(calls).await;
        let (mut remembered, mut lost) = (BTreeMap::new(), BTreeMap::new());
        for tally in tallies.iter_mut().filter_map(|(tally, _)| tally.as_mut()) {
            tally.said.count.on_demand_ms = tally.tail.get(&ON_DEMAND_MS);
            let untracked_stream_ms = tally.tail.get(&UNTRACKED_STREAM_MS);
            tally.said.count.untracked_stream_ms =
                untracked_stream_ms.unwrap_or(tally.said.count.untracked_ms);
            remembered.extend(tally.remembered.drain(..));
            lost.extend(tally.lost.drain(..).map(|(node, present, noticed_ms)| {
                (
                    node,
                    Lost {
                        present,
                        noticed_ms,
                    },
                )
            }));
        }
        let heard = members
            .iter()
            .zip(tallies)
            .map(|(member, (tally, at))| Heard {
                name: member.member.name.clone(),
                remembered: match tally {
                    Some(_) => ClientList::default(),
                    None => remembered
                        .remove(&member.id)
                        .or_else(|| tracker.peer_lists.of(member.id, environment))
                        .unwrap_or_default(),
                },
                lost: lost.remove(&member.id).unwrap_or_else(|| {
                    tracker
                        .peer_lists
                        .lost(member.id, environment, tracker.replica.now())
                }),
                counted: tally.as_ref().and_then(|tally| tally.counted),
                next: tally
                    .as_ref()
                    .and_then(|tally| tally.tail.get(&pages::NEXT)),
                relays: tally
                    .as_ref()
                    .and_then(|tally| tally.tail.get(&RELAY_PARTS))
                    .unwrap_or_default(),
                roster_position: tally
                    .as_ref()
                    .and_then(|tally| tally.tail.get(&ROSTER_POSITION)),
                said: tally.map(|tally| tally.said),
                at,
            });
        heard.collect()
    }
}
