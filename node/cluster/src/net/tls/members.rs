//! Encrypted connections to the API of other members.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use super::{Identity, host_of, provider, roots};
use crate::net::{BoxFuture, BoxedIo, Connect, TcpConnect};
use crate::outbound::default_authorities;

/// Connects to a member's API as a client does, without a certificate of its own.
///
/// No setting names the CA of the API's certificates. So this trusts every CA that the node knows: those of the system,
/// of `--outbound-ca-file` and of `--peer-ca`, and the certificates in its own `--tls-cert`.
pub struct MemberApiConnect {
    api: Arc<Identity>,
    peers: Option<Arc<Identity>>,
    public_roots: RootCertStore,
}

impl MemberApiConnect {
    /// Takes this node's identities for clients and for peers. Reads the system's CAs.
    pub fn new(api: Arc<Identity>, peers: Option<Arc<Identity>>) -> Self {
        let mut public_roots = RootCertStore::empty();
        public_roots.add_parsable_certificates(default_authorities());
        Self {
            api,
            peers,
            public_roots,
        }
    }

    /// Built for each connection, because the identities are reloaded when their files change.
    fn config(&self) -> io::Result<ClientConfig> {
        let mut trusted = self.public_roots.clone();
        trusted.add_parsable_certificates(self.api.current().chain.clone());
        if let Some(peers) = &self.peers
            && let Some(file) = &peers.files.authority
            && let Some(text) = &peers.current().texts.authority
        {
            trusted.extend(roots(file, text).map_err(io::Error::other)?.roots);
        }
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        Ok(builder
            .with_root_certificates(trusted)
            .with_no_client_auth())
    }
}

impl Connect for MemberApiConnect {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let config = self.config();
        let identity = Arc::clone(&self.api);
        let address = address.to_owned();
        Box::pin(async move {
            let host = ServerName::try_from(host_of(&address).to_owned());
            let host = host.map_err(io::Error::other)?;
            let connector = TlsConnector::from(Arc::new(config?));
            let io = TcpConnect::default().connect(&address).await?;
            let io = connector.connect(host, io).await.inspect_err(|why| {
                // Other errors come from a member that is stopping.
                if why.kind() == io::ErrorKind::InvalidData {
                    identity.complain(format!(
                        "cannot check whether the member at {address} is fresh: {why}; \
                         its certificate must name that host, \
                         and have a CA in --peer-ca or --outbound-ca-file"
                    ));
                }
            })?;
            Ok(Box::new(io) as BoxedIo)
        })
    }
}
