//! A relay behind a link of 2 Mbit/s.

use pennon_client::admin::Admin;
use pennon_client::{Connecting, Connector, Endpoint, Io};
use pennon_server::relay::{Relay, RelayOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

use super::*;

const BYTE_TIME: Duration = Duration::from_micros(4);

/// All of its connections share the rate of downloads.
struct SlowLink {
    network: ClientNetwork,
    wire: Arc<tokio::sync::Mutex<()>>,
}

impl Connector for SlowLink {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        Box::pin(async move {
            let (mut from_node, mut to_node) =
                tokio::io::split(self.network.connect(endpoint).await?);
            let (near, far) = tokio::io::duplex(1 << 16);
            let (mut from_relay, mut to_relay) = tokio::io::split(far);
            let wire = self.wire.clone();
            tokio::spawn(async move { tokio::io::copy(&mut from_relay, &mut to_node).await });
            tokio::spawn(async move {
                let mut buffer = [0; 8_000];
                while let Ok(len @ 1..) = from_node.read(&mut buffer).await {
                    let _turn = wire.lock().await;
                    sleep(BYTE_TIME * len as u32).await;
                    to_relay.write_all(&buffer[..len]).await?;
                }
                to_relay.shutdown().await
            });
            Ok(Box::new(near) as Box<dyn Io>)
        })
    }
}

async fn put_segment(core: &Core, len: u128) -> Version {
    let id = |n: u128| {
        format!(
            "{:032x}",
            n.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
        )
    };
    let value = json!({"included": Vec::from_iter((0..len).map(id))}).to_string();
    let write = put(
        ObjectId::segment(environment(), "testers"),
        &value,
        Expected::Any,
    );
    version_of(&core.submit(request(vec![write]), WITHIN).await.unwrap())
}

/// Simulated time until the relay serves a version.
async fn delay(cluster: &Cluster, version: Version) -> Duration {
    let network = Arc::new(ClientNetwork(cluster.network.at("probe")));
    let probe = Admin::new(["http://relay:7400"], None, network).unwrap();
    let began = Instant::now();
    let ready = || probe.call(pennon_client::api::ops::CheckReady::new());
    while !ready().await.is_ok_and(|ready| ready.version >= version)
        && began.elapsed().as_secs() < 60
    {
        sleep(Duration::from_millis(100)).await;
    }
    began.elapsed()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_large_segment_is_downloaded_once_and_its_edit_delays_no_kill_switch() {
    let (cluster, _, core) = Cluster::upgraded().await;
    let created = put_segment(&core, 100_000).await;
    let link = Arc::new(SlowLink {
        network: ClientNetwork(cluster.network.at("relay")),
        wire: Arc::default(),
    });
    let node = |at| Admin::new([format!("http://{}", api(at))], None, link.clone()).unwrap();
    let options = RelayOptions {
        name: "eu".into(),
        nodes: (0..3).map(node).collect(),
        token: None,
        storage: Storage::Memory(Arc::new(MemoryDisk::new())),
        clock: Arc::new(cluster.clock),
        seed: 1,
        api: Box::new(cluster.network.listen("relay:7400")),
        extensions: Default::default(),
    };
    let _relay = Relay::start(options).await.unwrap();
    let download = delay(&cluster, created).await;
    assert!((6..14).contains(&download.as_secs()), "{download:?}");

    put_segment(&core, 100_001).await;
    let disabled = version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
    let kill_switch = delay(&cluster, disabled).await;
    assert!(kill_switch < Duration::from_secs(1), "{kill_switch:?}");
}
