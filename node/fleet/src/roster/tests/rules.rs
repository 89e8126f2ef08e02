use std::pin::pin;
use std::task::{Context, Wake, Waker};

use super::*;
use crate::protocol::calls::RosterCall;
use crate::protocol::sessions::Mark;
use crate::streams::hub::receipts::{Receipts, Start};

/// A service whose processes on these hosts have run for an hour.
fn running<const N: usize>(hosts: [&str; N]) -> (World, [Process; N]) {
    let mut world = World::new();
    let processes = hosts.map(|host| world.start("shop", host));
    world.wait(60);
    (world, processes)
}

fn unreported(world: &World, minutes: u64) -> Vec<String> {
    world
        .census()
        .unreported_services(&production(), world.tick() - minutes * 60_000)
}

#[test]
fn a_goodbye_allows_to_all_and_a_closed_connection_does_not_for_the_retention() {
    let (mut world, [polite, killed]) = running(["a", "b"]);
    polite.close();
    assert_eq!(world.absent(), None);
    drop(killed);
    assert_eq!(world.absent().unwrap().probably_exited, 1);
    assert_eq!(world.warnings_after(DAY - 1), NOBODY);
    let absent = world.absent().unwrap();
    assert_eq!(absent.probably_exited, 0);
    assert_eq!(
        absent.closed_without_goodbye,
        Some([("shop".into(), 1)].into())
    );
    world.wait(2);
    assert_eq!(world.absent(), None);
}

#[test]
fn each_later_start_in_the_service_excuses_one_process_for_good() {
    let (mut world, processes) = running(["a", "b", "c"]);
    drop(processes.map(Process::fall_silent));
    let _other = world.start("billing", "x");
    assert_eq!(world.warnings_after(1).len(), 3);
    world.start("shop", "d").close();
    assert_eq!(world.warnings_after(1).len(), 2);
    assert_eq!(world.warnings_after(DAY - 5).len(), 2);
    assert_eq!(world.absent().unwrap().out_of_contact, 3);
}

#[test]
fn a_replacement_may_start_two_minutes_early() {
    for (minutes, expected) in [(1, 0), (3, 2)] {
        let (mut world, old) = running(["a", "b"]);
        let new = ["c", "d"].map(|host| world.start("shop", host));
        world.wait(minutes);
        drop(old.map(Process::fall_silent));
        assert_eq!(world.warnings_after(1).len(), expected);
        new.into_iter().for_each(Process::close);
        assert_eq!(world.warnings_after(30).len(), expected);
    }
}

#[test]
fn neither_a_sibling_nor_a_process_that_is_lost_too_is_a_replacement() {
    let (mut world, [old]) = running(["a"]);
    let new = world.start("shop", "b");
    let [sibling, _stays] = ["x", "y"].map(|host| world.start("billing", host));
    world.wait(1);
    drop([old, new, sibling].map(Process::fall_silent));
    assert_eq!(world.warnings_after(1), ["a", "b", "x"]);
}

#[test]
fn a_sidecar_that_a_deploy_kills_is_excused_for_good() {
    let mut world = World::new();
    let old = world.start_relay("old", "sidecars");
    world.wait(60);
    let new = world.start_relay("new", "sidecars");
    world.lose_relay(old);
    assert_eq!(world.warnings_after(1), NOBODY);
    world.stop_relay(new);
    assert_eq!(world.warnings_after(30), NOBODY);
}

#[test]
fn a_recovery_prevents_to_all_for_the_retention() {
    let mut world = World::new();
    world.table().mark(Mark::Recovered, world.tick());
    assert_eq!(world.warnings_after(DAY - 1), NOBODY);
    assert_eq!(world.absent().unwrap().recovered, Some(true));
    world.wait(2);
    assert_eq!(world.absent(), None);
}

#[test]
fn a_reconnection_is_no_start() {
    let (mut world, [a, b, stays]) = running(["a", "b", "c"]);
    drop([a, b].map(Process::fall_silent));
    world.wait(1);
    let _again = world.node.note_stream(
        stays.key,
        Version::ZERO,
        stays.profile,
        true,
        Breakage::default(),
    );
    assert_eq!(world.warnings_after(30), ["a", "b"]);
}

#[test]
fn one_lost_host_is_excused_after_ten_minutes_each_time() {
    let (mut world, [a1, a2, b, _stays]) = running(["a", "a", "b", "c"]);
    drop([a1, a2].map(Process::fall_silent));
    assert_eq!(world.warnings_after(9), ["a", "a"]);
    assert_eq!(world.warnings_after(2), NOBODY);
    b.fall_silent();
    assert_eq!(world.warnings_after(9), ["b"]);
    assert_eq!(world.warnings_after(2), NOBODY);
}

#[test]
fn the_last_host_of_a_service_is_not_excused() {
    let (mut world, [only]) = running(["a"]);
    only.fall_silent();
    assert_eq!(world.warnings_after(DAY - 1), ["a"]);
}

#[test]
fn an_excuse_ends_when_the_process_is_heard_again() {
    let (mut world, [only]) = running(["a"]);
    let key = only.fall_silent();
    world.start("shop", "b").close();
    assert_eq!(world.warnings_after(1), NOBODY);
    world
        .node
        .note_poll(key, Version::ZERO, profile("shop", "a"));
    assert_eq!(world.warnings_after(30), ["a"]);
}

#[test]
fn a_polling_job_warns_only_in_its_first_ten_minutes() {
    let mut world = World::new();
    world.poll_once("export", "run-1");
    assert_eq!(world.warnings_after(9), ["run-1"]);
    assert_eq!(world.warnings_after(2), NOBODY);
    world.poll_once("export", "run-2");
    assert_eq!(world.warnings_after(1), NOBODY);
}

#[test]
fn only_a_later_process_with_the_same_id_and_host_closes_a_silent_one() {
    for (id, host, closed) in [("a", "a", 1), ("a", "b", 0), ("b", "a", 0)] {
        let (world, [first, _concurrent]) = running(["a", "a"]);
        first.fall_silent();
        world
            .node
            .note_poll(world.key(id), Version::MAX, profile("shop", host));
        let absent = world.absent().unwrap();
        assert_eq!(
            (absent.probably_exited, absent.out_of_contact),
            (closed, 1 - closed)
        );
    }
}

#[test]
fn a_process_that_outlives_its_sidecar_is_excused_but_not_those_of_a_stopped_shared_relay() {
    for (name, expected) in [("pod", vec![]), ("eu", vec!["pod"])] {
        let (mut world, _stays) = running(["a"]);
        let relay = world.start_relay(name, "relays");
        world.start_at(Some(relay), "shop", "pod").fall_silent();
        world.stop_relay(relay);
        assert_eq!(world.warnings_after(1), expected);
    }
}

#[test]
fn a_silent_relay_and_its_clients_are_excused_only_by_a_later_relay_with_its_token() {
    let (mut world, _stays) = running(["a"]);
    let relay = world.start_relay("eu-1", "eu");
    let _behind = world.start_at(Some(relay), "shop", "b");
    world.lose_relay(relay);
    let _later = world.start("shop", "c");
    world.start_relay("us-1", "us");
    assert_eq!(world.warnings_after(30), ["b", "relay eu-1"]);
    world.start_relay("eu-2", "eu");
    assert_eq!(world.warnings_after(1), NOBODY);
    assert_eq!(world.absent().unwrap().out_of_contact, 2);
}

#[test]
fn the_restart_of_one_relay_does_not_excuse_another() {
    for other in ["eu", "us"] {
        let mut world = World::new();
        let [lost, restarted] = ["eu", other].map(|name| world.start_relay(name, "shared"));
        world.lose_relay(lost);
        assert_eq!(world.warnings_after(1), ["relay eu"]);
        world.stop_relay(restarted);
        world.start_relay(other, "shared");
        assert_eq!(world.warnings_after(1), ["relay eu"]);
    }
}

#[test]
fn a_relay_replaces_a_namesake_that_last_reported_before_its_start() {
    let mut world = World::new();
    let crashed = world.start_relay("eu", "eu");
    world.lose_relay(crashed);
    world.start_relay("eu", "eu");
    assert_eq!(world.wait(1).relays().count(), 1);
    assert_eq!(world.absent(), None);
}

#[test]
fn a_refused_client_warns_until_ten_minutes_after_its_last_attempt() {
    // Its session had a valid token, as when a token file gets the wrong content.
    let (mut world, [only]) = running(["a"]);
    let key = only.fall_silent();
    world.node.note_refusal(key);
    let _later = world.start("shop", "b");
    assert_eq!(world.warnings_after(9), ["a"]);
    assert_eq!(world.warnings_after(2), NOBODY);
    assert_eq!(world.absent().unwrap().rejected, 1);
}

#[test]
fn a_refusal_at_a_relay_that_does_not_know_the_client_counts_for_that_client() {
    let (mut world, [only]) = running(["a"]);
    let relay = world.start_relay("eu", "eu");
    world.relays[&relay]
        .sessions
        .note_refusal(only.fall_silent());
    assert_eq!(world.warnings_after(1), ["a"]);
    assert_eq!(world.absent().unwrap().rejected, 1);
}

#[test]
fn an_unknown_client_is_counted_once_for_ten_minutes_or_until_it_is_admitted() {
    let mut world = World::new();
    let [admitted, other] = ["a", "b"].map(|id| world.key(id));
    for key in [&admitted, &other, &admitted] {
        world.node.note_refusal(key.clone());
    }
    assert_eq!(world.warnings_after(1), ["unknown"; 2]);
    let _stream = world.node.note_stream(
        admitted,
        Version::ZERO,
        profile("shop", "a"),
        true,
        Breakage::default(),
    );
    assert_eq!(world.warnings_after(8), ["unknown"]);
    assert_eq!(world.warnings_after(2), NOBODY);
}

#[test]
fn unknown_clients_are_bounded() {
    let world = World::new();
    for _ in 0..1_100 {
        world.node.note_refusal(world.key("a"));
    }
    assert_eq!(world.absent().unwrap().unknown_refused, Some(1_000));
}

#[test]
fn a_refused_relay_stops_warning_when_it_is_restarted_with_a_new_token() {
    let mut world = World::new();
    let relay = world.start_relay("eu", "old");
    world.ended_tokens.insert("old");
    world.lose_relay(relay);
    world.node.note_relay_refusal(Some("old".into()));
    assert_eq!(world.warnings_after(1), ["relay eu"]);
    world.start_relay("eu", "new");
    assert_eq!(world.warnings_after(1), NOBODY);
}

#[test]
fn on_demand_instances_are_one_entry_that_never_warns_or_prevents_to_all() {
    let mut world = World::new();
    for host in ["a", "b"] {
        world
            .node
            .note_service(&production(), profile("edge", host), true);
    }
    assert_eq!(world.warnings_after(5), NOBODY);
    let states = Vec::from_iter(world.census().clients().map(|client| client.state));
    assert_eq!(states, [ClientState::OnDemand]);
    assert_eq!(world.absent(), None);
    assert_eq!(world.wait(DAY).clients().count(), 0);
}

#[test]
fn forgetting_is_no_goodbye_and_ends_when_the_client_is_heard() {
    let (mut world, [a, b, _stays]) = running(["a", "b", "c"]);
    let [key, _] = [a, b].map(Process::fall_silent);
    assert_eq!(world.forget(ForgetTarget::Client("c")), None);
    assert_eq!(world.forget(ForgetTarget::Client("a")), Some(1));
    assert_eq!(world.warnings_after(1), ["b"]);
    assert_eq!(world.forget(ForgetTarget::Service("shop")), Some(2));
    assert_eq!(world.warnings_after(1), NOBODY);
    assert_eq!(world.absent().unwrap().forgotten, Some(2));
    world.node.note_refusal(key);
    assert_eq!(world.warnings_after(1), ["a"]);
}

#[test]
fn forgetting_a_relay_includes_its_clients() {
    let mut world = World::new();
    let relay = world.start_relay("eu", "eu");
    let _behind = world.start_at(Some(relay), "shop", "a");
    world.lose_relay(relay);
    assert_eq!(world.forget(ForgetTarget::Relay("eu")), Some(2));
    assert_eq!(world.warnings_after(1), NOBODY);
    assert_eq!(world.census().relays().count(), 0);
}

#[test]
fn a_service_that_never_reported_is_named_past_the_retention_until_it_reports() {
    let mut world = World::new();
    drop(world.start("nightly", "a"));
    assert_eq!(unreported(&world, 1), ["nightly"]);
    world.wait(3 * DAY);
    assert_eq!(unreported(&world, 1), ["nightly"]);
    world.start("nightly", "a").close();
    assert_eq!(unreported(&world, 30 * DAY), NOBODY);
}

#[test]
fn a_forgotten_service_is_named_again_after_its_next_run() {
    let mut world = World::new();
    drop(world.start("nightly", "a"));
    world.wait(3 * DAY);
    assert_eq!(world.forget(ForgetTarget::Service("nightly")), Some(0));
    assert_eq!(unreported(&world, 30 * DAY), NOBODY);
    drop(world.start("nightly", "a"));
    assert_eq!(unreported(&world, 30 * DAY), ["nightly"]);
}

#[test]
fn a_report_before_the_period_does_not_cover_the_runs_within_it() {
    let mut world = World::new();
    world.start("nightly", "a").close();
    world.wait(3 * DAY);
    drop(world.start("nightly", "a"));
    assert_eq!(unreported(&world, DAY), ["nightly"]);
    assert_eq!(unreported(&world, 4 * DAY), NOBODY);
}

#[test]
fn members_exchange_only_the_runs_that_changed() {
    let mut world = World::new();
    for n in 0..50 {
        let run = world.start_relay(&n.to_string(), "sidecars");
        world.stop_relay(run);
    }
    let running = world.start_relay("eu", "eu");
    let revision = world.table().revision();
    world.wait(1);
    let runs = world.table().changes_after(revision).runs;
    assert_eq!(Vec::from_iter(runs.into_keys()), [NODE_RUN, running]);
}

#[test]
fn details_and_marks_reach_another_member() {
    use pennon_cluster::peer::calls::Call;

    let (mut world, [a, b]) = running(["a", "b"]);
    a.close();
    world.node.note_refusal(b.fall_silent());
    world.start_relay("eu", "eu");
    let sent = Some((NODE_RUN, world.table().everything()));
    let bytes = RosterCall::encode_response(sent.clone()).unwrap();
    assert_eq!(RosterCall::decode_response(&bytes), Ok(sent));
}

#[test]
fn a_stream_ends_in_the_roster_before_a_receipt_stops_waiting_for_it() {
    struct RosterReader {
        sessions: Arc<LocalSessions>,
        seen: Mutex<Vec<Presence>>,
    }

    impl Wake for RosterReader {
        fn wake(self: Arc<Self>) {
            let sessions = self.sessions.changes_after(0).sessions;
            let presences = sessions.iter().map(|(_, session)| session.presence);
            self.seen.lock().unwrap().extend(presences);
        }
    }

    let world = World::new();
    let Process { key, stream, .. } = world.start("shop", "a");
    let receipts = Arc::new(Receipts::new(Start::default(), None));
    let (mut seat, _) = receipts.sit(&key.0, Some(&key.1), Box::new(Duration::default));
    seat.session = Some(stream);
    let reader = Arc::new(RosterReader {
        sessions: world.node.clone(),
        seen: Mutex::default(),
    });
    let waker = Waker::from(reader.clone());
    let mut receipt = pin!(receipts.delivered(&key.0, Version::MAX));
    let waiting = receipt.as_mut().poll(&mut Context::from_waker(&waker));
    assert!(waiting.is_pending());

    drop(seat);
    assert_eq!(*reader.seen.lock().unwrap(), [Presence::Closed]);
}
