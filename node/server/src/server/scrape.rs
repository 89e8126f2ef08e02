//! Supplies a metrics scrape with the node's current state.

use std::sync::Arc;

use pennon_cluster::cluster::autopilot;
use pennon_cluster::cluster::health::{Shortfall, failure_tolerance};
use pennon_cluster::peer::messages::EventCopy;
use pennon_raft_store::raft::Blocking;

use crate::http::App;
use crate::http::health::PURPOSES;
use crate::metrics::fleet::FleetSample;
use crate::metrics::{MemberSample, RelaySample, Sample, Source};
use crate::setting_digests::UNSET;

impl App {
    /// `None` while a node opens its log, which can take long.
    fn has_data(&self) -> Option<bool> {
        match self.core() {
            Some(core) => Some(core.raft.last_log().is_some() || core.view().applied().is_some()),
            None if self.began_empty => Some(false),
            None => None,
        }
    }
}

impl Source for Arc<App> {
    fn sample(&self) -> Sample {
        let ready = |purpose| (purpose, self.obstacles(purpose).is_empty());
        let mut setting_digests = self.setting_digests.clone();
        let workloads = self.workloads.as_ref().map(|one| one.digest());
        setting_digests.push(("workloads-file", workloads.unwrap_or_else(|| UNSET.into())));
        Sample {
            setting_digests,
            has_data: self.has_data(),
            name: self.name().to_owned(),
            ready: PURPOSES.map(ready).into(),
            connections: self.places.get().map_or(0, |places| places.in_use()),
            connections_max: self.places.get().map_or(0, |places| places.limit),
            is_relay: self.upstream.is_some(),
            owns_process: self
                .core()
                .is_none_or(|core| matches!(core.blocking, Blocking::Threads)),
            workload_problems: match (&self.workloads, self.plane()) {
                (Some(workloads), Some(plane)) => {
                    let view = self.upstream.is_none().then(|| plane.view());
                    workloads.problems(view.as_deref(), plane.clock.unix_ms())
                }
                _ => Vec::new(),
            },
            relay: self
                .plane()
                .filter(|_| self.upstream.is_some())
                .map(|plane| RelaySample {
                    version: plane.view().version().get(),
                    staleness: plane.staleness(),
                    streams: plane.hub.streams(),
                    dropped_exposures: plane.recorder.dropped(),
                }),
            member: self.core().map(|core| MemberSample {
                replica: core.replica.clone(),
                space: core.space.report(),
                members: core
                    .probes
                    .borrow()
                    .iter()
                    .map(|probe| (probe.member.clone(), probe.lag))
                    .collect(),
                stale: (core.probes.borrow().iter())
                    .filter(|probe| probe.shortfall.is_some_and(Shortfall::is_stale))
                    .map(|probe| probe.member.id)
                    .collect(),
                stalls: core.membership.stalls(),
                disk_hung: core.membership.disk_hung(),
                failure_tolerance: failure_tolerance(
                    core.probes
                        .borrow()
                        .iter()
                        .map(|probe| (probe.member.vote, probe.shortfall)),
                ),
                events_copied: match core.membership.events.copied() {
                    EventCopy::Complete => 1.0,
                    EventCopy::Percent(percent) => f64::from(percent) / 100.0,
                },
                diverged: super::divergence::count(&core),
                skew_ms: core.sharing.clock.skew_ms(),
                voter_target: autopilot::config(&core.view()).voters,
                streams: core.hub().streams(),
                fleet: FleetSample::of(&core.roster.read_cached(), &core.view()).with_restarting(
                    core.view()
                        .environments()
                        .map(|key| (key.clone(), core.restarts.of(key).len())),
                ),
                events: core.exposures().store().map_or(Vec::new(), |store| {
                    core.view()
                        .environments()
                        .map(|key| (key.to_string(), core.event_status(&store, key.as_str())))
                        .collect()
                }),
                dropped_exposures: core.recorder.dropped(),
                obstacles: (core.view().obstacles(core.replica.clock.unix_ms()))
                    .map(|(_, obstacle, _)| obstacle)
                    .collect(),
                webhooks: core.webhook_queues.health(),
                has_health_error: core.complaint().is_some(),
            }),
        }
    }
}
