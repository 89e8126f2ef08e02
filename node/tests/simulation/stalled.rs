//! Readers that stop: skipped ahead when they go on in time, cut when they do not.

use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use pennon_evaluator::wire::{FrameDecoder, MEDIA_TYPE_FRAMES, StreamMessage};
use pennon_evaluator::{ConfigSnapshot, Snapshot};

use super::*;

const CHANGES: usize = 100;

/// Opens a stream of frames at node 0 and reads nothing of it.
pub(crate) async fn stream(network: &MemoryNetwork) -> Incoming {
    let request = http::Request::get("/v1/environments/production/stream?client=reader")
        .header("accept", MEDIA_TYPE_FRAMES)
        .body(Full::default());
    let response = ask(network, 0, request.unwrap()).await;
    assert!(response.status().is_success());
    response.into_body()
}

/// Changes a flag of 60 KB again and again; returns the last version.
async fn change(core: &Core) -> Version {
    let mut version = Version::ZERO;
    for n in 0..CHANGES {
        let text = format!("{n}-{}", "x".repeat(60 << 10));
        let json =
            serde_json::json!({"type": "string", "variants": {"on": text}, "off_variant": "on"});
        let object = ObjectId::flag("wide");
        let write = request(vec![put(object, &json.to_string(), Expected::Any)]);
        version = version_of(&core.submit(write, WITHIN).await.unwrap());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    version
}

async fn furnished() -> (Cluster, Arc<Core>) {
    let cluster = Cluster::start(1).await;
    let core = cluster.core(0).await;
    core.submit(first_writes(), WITHIN).await.unwrap();
    let json = r#"{"type":"string","variants":{"on":""},"off_variant":"on"}"#;
    let wide = vec![
        put(ObjectId::flag("wide"), json, Expected::Absent),
        put(
            ObjectId::policy(environment(), "wide"),
            POLICY,
            Expected::Absent,
        ),
    ];
    core.submit(request(wide), WITHIN).await.unwrap();
    (cluster, core)
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_goes_on_in_time_is_skipped_ahead() {
    let (cluster, core) = furnished().await;
    let mut body = stream(&cluster.network).await;
    let version = change(&core).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(core.hub().streams(), 1, "not yet");
    let (mut decoder, mut held) = (FrameDecoder::default(), None::<Snapshot>);
    let (mut deltas, mut bytes) = (0, 0);
    while held.as_ref().is_none_or(|held| held.version() < version) {
        let frame = tokio::time::timeout(WITHIN, body.frame()).await;
        let data = frame.expect("it goes on").unwrap().unwrap().into_data();
        let data = data.unwrap();
        bytes += data.len();
        decoder.push(&data);
        while let Some((_, message)) = decoder.pull().unwrap() {
            let (environment, message) = (environment(), message);
            match message {
                StreamMessage::Snapshot { .. } => {
                    let whole: ConfigSnapshot =
                        message.into_snapshot(&environment).unwrap().unwrap();
                    held = Some(Snapshot::load(&whole).unwrap());
                }
                StreamMessage::Delta { .. } => {
                    deltas += 1;
                    let delta = message.into_delta(&environment).unwrap().unwrap();
                    held = Some(held.unwrap().apply(&delta).expect("gapless")); // I8
                }
                _ => {}
            }
        }
    }
    let all = CHANGES * (60 << 10);
    assert!(
        deltas < CHANGES / 2 && bytes < all / 2,
        "{deltas} deltas, {bytes} bytes"
    );
    let newest = core.view().config_snapshot(&environment()).unwrap();
    assert_eq!(held.unwrap().digest(), newest.digest());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_does_not_is_cut() {
    let (cluster, core) = furnished().await;
    let _body = stream(&cluster.network).await;
    change(&core).await;
    assert_eq!(core.hub().streams(), 1);
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(core.hub().streams(), 0);
    let known = core
        .hub()
        .receipts()
        .report(&environment(), core.now())
        .clients;
    assert!(known.iter().all(|one| !one.connected), "{known:?}");
    cluster.stop().await;
}
