//! The admin client of the Rust library against a whole node: what it reads as types is what the node
//! says, field by field; pages skip nothing; refusals say what can be asked instead.

mod browsers;
mod clusters;
mod decisions;
mod delivery;
mod recording;
mod records;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use pennon_client::admin::{Admin, Cluster, Resource};
use pennon_client::{Connecting, Connector, Endpoint, Io};
use pennon_cluster::net::{Connect, MemoryNetwork};

use crate::support::{Api, PATIENCE};

/// Connections of the client: `http://n1` is what listens at `n1:api`.
struct Wires(MemoryNetwork);

impl Connector for Wires {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        Box::pin(async move {
            let io = self.0.connect(&format!("{}:api", endpoint.host())).await?;
            Ok(Box::new(io) as Box<dyn Io>)
        })
    }
}

fn admin(network: &MemoryNetwork, nodes: &[&str]) -> Admin {
    admin_as(network, nodes, None)
}

fn admin_as(network: &MemoryNetwork, nodes: &[&str], token: Option<&str>) -> Admin {
    let urls = nodes.iter().map(|node| format!("http://{node}"));
    let wires = Arc::new(Wires(network.clone()));
    Admin::new(urls, token, wires)
        .unwrap()
        .with_timeout(PATIENCE)
}

fn admin_of(api: &Api) -> Admin {
    admin(api.network(), &["n1"])
}

fn segment() -> Resource {
    Resource::segment("prod", "beta")
}

/// Asks until the cluster is as it should be.
async fn until(admin: &Admin, wanted: impl Fn(&Cluster) -> bool) -> Cluster {
    let waiting = async {
        loop {
            match admin.cluster().await {
                Ok(cluster) if wanted(&cluster) => return cluster,
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let found = tokio::time::timeout(PATIENCE, waiting).await;
    found.expect("the cluster is as it should be in time")
}
