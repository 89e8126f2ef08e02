//! Exposures in a cluster (I10): what was accepted is on every node in the end and counts once there, whoever was cut
//! off, lost its exposures or lost power meanwhile.

use pennon_events::exposures::ExposureError;
use pennon_raft_store::disk::Disk;
use pennon_raft_store::exposures::{Body, Event, Stored};

use super::*;

fn event(n: u64) -> Event {
    Event {
        id: format!("id-{n}").into(),
        environment: "production".into(),
        subject_key: "alice".into(),
        time_ms: 0,
        corrects: None,
        body: Body::Exposure {
            flag: "checkout".into(),
            variant: if n.is_multiple_of(2) { "on" } else { "off" }.into(),
            version: 1,
            experiment: None,
            at: None,
        },
    }
}

fn events(numbers: std::ops::Range<u64>) -> Vec<Event> {
    numbers.map(event).collect()
}

pub(crate) async fn take(
    core: &Core,
    numbers: std::ops::Range<u64>,
) -> Result<Vec<bool>, ExposureError> {
    let said = core
        .sharing
        .take_exposures(events(numbers), None, WITHIN)
        .await?;
    Ok(said
        .into_iter()
        .map(|one| matches!(one, Ok(Stored::New(_))))
        .collect())
}

/// How often each variant was seen, and how many events are held.
fn seen(core: &Core) -> (Vec<u64>, usize) {
    let store = core.exposures().store().unwrap();
    let counts = store.counts("production", None);
    (
        counts.into_iter().map(|(_, count)| count).collect(),
        store.usage("production").retained as usize,
    )
}

/// Waits until a node has so many events, and checks that each counts once.
async fn converges(core: &Core, events: usize) {
    let there = async {
        while seen(core).1 < events {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let in_time = tokio::time::timeout(WITHIN, there).await;
    let (counts, held) = seen(core);
    assert!(in_time.is_ok(), "{held} of {events} events");
    assert_eq!((counts, held), (vec![events as u64 / 2; 2], events));
}

#[tokio::test(start_paused = true)]
async fn what_was_accepted_is_everywhere_after_healing_and_a_retry_counts_once() {
    let (cluster, leader, core) = Cluster::written().await;
    let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let alone = cluster.core(away).await;
    assert_eq!(take(&alone, 0..4).await, Ok(vec![true; 4]));
    cluster.network.cut(&format!("n{away}"), true);
    assert_eq!(take(&core, 4..8).await, Ok(vec![true; 4]));
    // Through another node, whose answer to the first attempt may have been lost.
    let retried = take(&*cluster.core(other).await, 4..10).await.unwrap();
    assert_eq!(retried, [false, false, false, false, true, true]);

    // Who is alone accepts nothing; what it stored all the same is sent again elsewhere, and counts once.
    let within = Duration::from_secs(3);
    let refused = alone
        .sharing
        .take_exposures(events(10..12), None, within)
        .await;
    assert_eq!(refused, Err(ExposureError::NoMajority));
    assert_eq!(take(&core, 10..12).await, Ok(vec![true; 2]));

    cluster.network.cut(&format!("n{away}"), false);
    for at in 0..3 {
        converges(&*cluster.core(at).await, 12).await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_without_its_exposures_fetches_all_of_them() {
    let (mut cluster, leader, core) = Cluster::written().await;
    for n in 0..30 {
        take(&core, 100 * n..100 * (n + 1)).await.unwrap();
    }
    drop(core);
    // Each in turn, so that in the end nobody has what it took itself.
    for at in [leader, (leader + 1) % 3, (leader + 2) % 3] {
        cluster.nodes[at].take().unwrap().shutdown().await;
        cluster.disks[at]
            .remove("exposures/0000000000000001.log")
            .unwrap();
        cluster.start_node(at).await;
        let back = cluster.core(at).await;
        let there = async {
            while back.exposures().store().is_err() || seen(&back).0 != [1_500, 1_500] {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let in_time = tokio::time::timeout(WITHIN, there).await;
        assert!(in_time.is_ok(), "n{at} has {:?}", seen(&back));
    }
    // Nothing is taken anew, through whomever it is sent.
    let back = cluster.core(leader).await;
    assert_eq!(take(&back, 0..500).await, Ok(vec![false; 500]));
    cluster.stop().await;
}

/// Starts a node again that holds few events, with an empty store of them or the one it had.
async fn restart_with_few(cluster: &mut Cluster, at: usize, is_empty: bool) {
    cluster.nodes[at].take().unwrap().shutdown().await;
    if is_empty {
        for file in cluster.disks[at].list("exposures").unwrap() {
            cluster.disks[at]
                .remove(&format!("exposures/{file}"))
                .unwrap();
        }
    }
    let options = NodeOptions {
        join: (0..3).map(peer).collect(),
        expect: 3,
        exposures_held: 800,
        ..NodeOptions::single(format!("n{at}"))
    };
    cluster.start_with(at, options).await;
}

/// The same when of most events only the counts are left, which the last ones have from each other.
#[tokio::test(start_paused = true)]
async fn counts_of_what_is_forgotten_outlive_every_disk() {
    let (mut cluster, leader, core) = Cluster::written().await;
    drop(core);
    for at in 0..3 {
        restart_with_few(&mut cluster, at, false).await;
        cluster.core(at).await;
    }
    let core = cluster.core(leader).await;
    for n in 0..20 {
        take(&core, 100 * n..100 * (n + 1)).await.unwrap();
    }
    drop(core);
    for at in [leader, (leader + 1) % 3, (leader + 2) % 3, leader] {
        restart_with_few(&mut cluster, at, true).await;
        let back = cluster.core(at).await;
        let there = async {
            while back.exposures().store().is_err() || seen(&back).0 != [1_000, 1_000] {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let in_time = tokio::time::timeout(WITHIN, there).await;
        let (counts, held) = seen(&back);
        assert!(
            in_time.is_ok() && held <= 800,
            "n{at} has {counts:?}, {held} held"
        );
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn accepted_exposures_survive_the_loss_of_power_on_all_nodes() {
    let (cluster, _, core) = Cluster::written().await;
    take(&core, 0..6).await.unwrap();
    let disks = cluster.disks.iter().map(MemoryDisk::crash_synced).collect();
    let revived = Cluster::on(disks, RaftOptions::default()).await;
    revived.leader().await;
    for at in 0..3 {
        let core = revived.core(at).await;
        converges(&core, 6).await;
    }
    revived.stop().await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_takes_exposures_and_has_those_of_the_others() {
    let (cluster, _, core, edge) = learners::with_learner().await;
    assert_eq!(take(&edge, 0..4).await, Ok(vec![true; 4]));
    assert_eq!(take(&core, 2..8).await.unwrap()[2..], [true; 4]);
    for at in 0..4 {
        converges(&*cluster.core(at).await, 8).await;
    }
    drop((core, edge));
    cluster.stop().await;
}
