//! What holds a change that waits for `shop >= 2.4`.

use pennon_raft_store::values::Deployment;

use super::*;
use crate::protocol::sessions::Mark;

fn deployment() -> Deployment {
    "shop >= 2.4".parse().unwrap()
}

fn world() -> World {
    let mut world = World::new();
    world.awaited = Awaited(vec![("production".into(), deployment())]);
    world
}

fn shop(version: &str) -> Profile {
    Profile {
        service_version: Some(version.into()),
        ..profile("shop", "host")
    }
}

fn start(world: &World, id: &str, version: &str) -> Process {
    world.start_with(None, id, shop(version))
}

fn on_host(world: &World, host: &str, version: &str) -> Process {
    let profile = Profile {
        host: Some(host.into()),
        ..shop(version)
    };
    world.start_with(None, host, profile)
}

fn progress(world: &mut World, minutes: u64) -> Progress {
    world.wait(minutes).progress(&production(), &deployment())
}

fn holds(world: &mut World, minutes: u64) -> String {
    progress(world, minutes).holds.join("; ")
}

#[test]
fn no_client_holds_it_and_other_services_do_not_count() {
    let mut world = world();
    let _billing = world.start("billing", "billing-1");
    assert_eq!(holds(&mut world, 0), "no client of shop is connected");
    let _new = start(&world, "shop-1", "2.4.0");
    assert_eq!(holds(&mut world, 0), "");
    let mistyped = "shopp >= 2.4".parse().unwrap();
    let found = world.census().progress(&production(), &mistyped);
    assert!(found.is_stuck && found.holds[0].ends_with("did you mean shop?"));
}

#[test]
fn a_running_client_holds_it_unless_it_is_known_to_be_new() {
    for (version, hold) in [
        (Some("2.3.9"), "still older: other (2.3.9)"),
        (Some("main"), "cannot be compared with 2.4: other (main)"),
        (None, "no version from other;"),
    ] {
        let mut world = world();
        let _new = start(&world, "shop-1", "2.4.0");
        let profile = version.map_or(profile("shop", "host"), shop);
        let other = world.start_with(None, "other", profile);
        assert!(holds(&mut world, 0).starts_with(hold), "{version:?}");
        other.close();
        assert_eq!(holds(&mut world, 0), "");
    }
}

#[test]
fn a_replaced_old_client_holds_it_for_ten_minutes() {
    let mut world = world();
    drop(start(&world, "shop-1", "2.3.9"));
    world.wait(30);
    let _new = start(&world, "shop-2", "2.4.0");
    assert!(holds(&mut world, 9).starts_with("replaced without a goodbye"));
    assert_eq!(holds(&mut world, 2), "");
}

#[test]
fn an_old_client_without_a_replacement_holds_it_past_the_retention_until_it_is_forgotten() {
    let mut world = world();
    let _new = start(&world, "shop-1", "2.4.0");
    start(&world, "shop-2", "2.3.9").fall_silent();
    for minutes in [11, 2 * DAY, 2 * DAY] {
        assert!(holds(&mut world, minutes).contains("may still run: shop-2 (2.3.9)"));
    }
    assert_eq!(world.forget(ForgetTarget::Client("shop-2")), Some(1));
    assert_eq!(holds(&mut world, 0), "");
}

#[test]
fn a_crash_loop_of_old_processes_needs_one_replacement() {
    let mut world = world();
    for _ in 0..20 {
        drop(start(&world, "shop-1", "2.3.9"));
        world.wait(1);
    }
    let _new = start(&world, "shop-1", "2.4.0");
    assert_eq!(holds(&mut world, 11), "");
}

#[test]
fn the_restart_of_a_new_process_replaces_no_old_one() {
    let mut world = world();
    let new = start(&world, "shop-1", "2.4.0");
    start(&world, "shop-2", "2.3.9").fall_silent();
    world.wait(5);
    drop(new);
    world.wait(1);
    let _restarted = start(&world, "shop-1", "2.4.0");
    assert!(holds(&mut world, 11).contains("may still run: shop-2"));
}

#[test]
fn a_killed_process_is_replaced_by_one_that_started_beside_it() {
    for overlap_minutes in [0, 30] {
        let mut world = world();
        let old = ["shop-1", "shop-2"].map(|id| start(&world, id, "2.3.9"));
        let _new = ["shop-3", "shop-4"].map(|id| start(&world, id, "2.4.0"));
        world.wait(overlap_minutes);
        drop(old);
        assert!(holds(&mut world, 9).starts_with("replaced without a goodbye"));
        assert_eq!(holds(&mut world, 2), "");
    }
}

#[test]
fn a_deploy_that_misses_one_host_does_not_replace_it() {
    let mut world = world();
    let [missed, reached] = ["a", "b"].map(|host| on_host(&world, host, "2.3.9"));
    world.wait(60);
    missed.fall_silent();
    world.wait(5);
    let first = on_host(&world, "c", "2.4.0");
    reached.close();
    world.wait(60);
    first.close();
    let _recycled = on_host(&world, "c", "2.4.0");
    for minutes in [11, 2 * DAY, 2 * DAY] {
        assert!(holds(&mut world, minutes).contains("may still run: a (2.3.9)"));
    }
}

#[test]
fn a_host_that_is_cut_off_is_replaced_only_by_a_process_on_that_host() {
    let mut world = world();
    on_host(&world, "a", "2.3.9").fall_silent();
    world.wait(5);
    let _added = on_host(&world, "b", "2.4.0");
    assert!(holds(&mut world, 60).contains("may still run: a (2.3.9)"));
    let _deployed = on_host(&world, "a", "2.4.0");
    assert!(holds(&mut world, 9).starts_with("replaced without a goodbye"));
    assert_eq!(holds(&mut world, 2), "");
}

#[test]
fn a_crash_loop_that_restarts_before_its_exit_is_noticed_needs_one_replacement() {
    let mut world = world();
    let mut running = start(&world, "shop-1", "2.3.9");
    for _ in 0..20 {
        world.wait(1);
        running = start(&world, "shop-1", "2.3.9");
    }
    drop(running);
    let _new = start(&world, "shop-1", "2.4.0");
    assert_eq!(holds(&mut world, 11), "");
}

#[test]
fn a_relay_that_is_out_of_contact_holds_it() {
    let mut world = world();
    let _new = start(&world, "shop-1", "2.4.0");
    let relay = world.start_relay("eu", "eu");
    assert_eq!(holds(&mut world, 0), "");
    world.lose_relay(relay);
    assert!(holds(&mut world, 11).starts_with("1 relay out of contact: relay eu"));
    world.forget(ForgetTarget::Relay("eu")).unwrap();
    assert_eq!(holds(&mut world, 0), "");
}

#[test]
fn a_missing_node_or_a_lost_list_holds_it() {
    let mut world = world();
    let _new = start(&world, "shop-1", "2.4.0");
    let mut census = world.census();
    census.missing.push("n3".into());
    let found = census.progress(&production(), &deployment());
    assert_eq!(found.holds, ["no list of clients from node n3"]);
    let now_ms = world.tick();
    world.table().mark(Mark::Recovered, now_ms);
    assert!(holds(&mut world, 60).starts_with("the list of clients was lost"));
}

#[test]
fn remote_and_on_demand_callers_hold_it() {
    for (is_on_demand, kind) in [(false, "remote"), (true, "on-demand")] {
        let mut world = world();
        let _new = start(&world, "shop-1", "2.4.0");
        let node = world.node.clone();
        node.note_service(&production(), shop("2.4.0"), is_on_demand);
        assert!(holds(&mut world, 0).starts_with(&format!("shop has {kind} clients")));
    }
}

#[test]
fn an_old_process_between_two_looks_starts_the_minute_over() {
    let mut world = world();
    let _new = start(&world, "shop-1", "2.4.0");
    let mut steadiness = Steadiness::default();
    let mut look = |world: &mut World, seconds| {
        steadiness.look(&progress(world, 0), Duration::from_secs(seconds))
    };
    assert!(!look(&mut world, 0));
    assert!(!look(&mut world, 59));
    start(&world, "shop-2", "2.3.9").close();
    assert!(!look(&mut world, 60));
    assert!(!look(&mut world, 119));
    assert!(look(&mut world, 120));
}

#[test]
fn versions_survive_the_exchange_and_a_copy_without_them() {
    let world = world();
    let _new = start(&world, "shop-1", "2.4.0");
    let sent = world.table().everything();
    let mut bare = sent.clone();
    bare.sessions[0].1.profile.service_version = None;
    let mut table = RosterTable::default();
    table.merge(bare.clone());
    table.merge(bare.clone().with_tail(&sent.tail()));
    table.merge(bare);
    assert_eq!(table.everything().sessions, sent.sessions);
}
