//! Encrypted connections: rustls around whatever a connector opened. Behind the feature `tls`.
//!
//! What must hold: nothing is ever sent to an `https://` endpoint unencrypted, or before its
//! certificate was checked for its host; without the feature there is no such endpoint.
//!
//! Left out: client certificates.

#[cfg(not(feature = "tls"))]
pub(crate) use self::without::Tls;

#[cfg(feature = "tls")]
pub(crate) use self::with::{Roots, Tls};

#[cfg(not(feature = "tls"))]
mod without {
    use std::io;

    use crate::net::endpoint::{Endpoint, Io};

    /// There is none.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) enum Tls {}

    impl Tls {
        pub(crate) const IS_BUILT_IN: bool = false;

        /// Endpoints that would need it are refused before this.
        pub(crate) fn of_the_system() -> Tls {
            unreachable!("an encrypted endpoint was refused")
        }

        pub(crate) async fn wrap(&self, _: Box<dyn Io>, _: &Endpoint) -> io::Result<Box<dyn Io>> {
            match *self {}
        }
    }
}

#[cfg(feature = "tls")]
mod with {
    use std::io;
    use std::path::{Path, PathBuf};
    use std::sync::{Arc, OnceLock};

    use arc_swap::ArcSwap;
    use pennon_evaluator::Code;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, ServerName};
    use rustls::{ClientConfig, InvalidMessage, RootCertStore};

    use crate::error::Error;
    use crate::net::endpoint::{Endpoint, Io};
    use crate::platform::logging::emit;

    /// Whom to trust.
    #[derive(Clone, Debug)]
    pub(crate) struct Tls {
        /// None: what the operating system trusts.
        config: Option<Arc<PrivateTrust>>,
    }

    /// Certificates in PEM, and the file that they came from.
    #[derive(Clone, Debug)]
    pub(crate) struct Roots {
        pem: Vec<u8>,
        file: Option<PathBuf>,
    }

    impl Roots {
        pub(crate) fn new(pem: Vec<u8>, file: Option<&Path>) -> Roots {
            // Absolute, because daemons change their directory. A pipe can be read only once.
            let file = file
                .and_then(|file| std::path::absolute(file).ok())
                .filter(|file| file.is_file());
            Roots { pem, file }
        }
    }

    #[derive(Debug)]
    struct PrivateTrust {
        sources: Vec<Roots>,
        current: ArcSwap<ClientConfig>,
    }

    impl PrivateTrust {
        /// Reads the files again. After an error, the previous certificates stay.
        fn reload(&self) -> io::Result<()> {
            let texts = self.sources.iter().map(|roots| match &roots.file {
                Some(file) => std::fs::read(file),
                None => Ok(roots.pem.clone()),
            });
            let texts: Vec<_> = texts.collect::<io::Result<_>>()?;
            self.current
                .store(parse(texts.iter()).map_err(io::Error::other)?);
            Ok(())
        }
    }

    impl PartialEq for Tls {
        fn eq(&self, other: &Tls) -> bool {
            match (&self.config, &other.config) {
                (None, None) => true,
                (Some(ours), Some(theirs)) => Arc::ptr_eq(ours, theirs),
                _ => false,
            }
        }
    }

    impl Eq for Tls {}

    impl Tls {
        pub(crate) const IS_BUILT_IN: bool = true;

        pub(crate) fn of_the_system() -> Tls {
            Tls { config: None }
        }

        /// Trusts the certificates in these PEM texts and no others.
        pub(crate) fn trusting(sources: Vec<Roots>) -> Result<Tls, Error> {
            let current = ArcSwap::new(parse(sources.iter().map(|roots| &roots.pem))?);
            Ok(Tls {
                config: Some(Arc::new(PrivateTrust { sources, current })),
            })
        }

        /// Encrypts a connection, once the other side has shown that it is the endpoint's host.
        pub(crate) async fn wrap(
            &self,
            io: Box<dyn Io>,
            endpoint: &Endpoint,
        ) -> io::Result<Box<dyn Io>> {
            let config = match &self.config {
                Some(trust) => trust.current.load_full(),
                None => system()?,
            };
            let host = ServerName::try_from(endpoint.host().to_owned());
            let host = host.map_err(|e| io::Error::other(format!("{}: {e}", endpoint.host())))?;
            let connector = tokio_rustls::TlsConnector::from(config);
            let connected = connector.connect(host, io).await;
            // The CA may have been replaced.
            if connected.is_err()
                && let Some(trust) = &self.config
                && let Err(why) = trust.reload()
            {
                emit!(
                    warn,
                    why = tracing::field::display(&why),
                    "cannot read the CA file again; keeping its previous certificates"
                );
            }
            Ok(Box::new(connected.map_err(explained)?))
        }
    }

    fn parse<'a>(texts: impl Iterator<Item = &'a Vec<u8>>) -> Result<Arc<ClientConfig>, Error> {
        let mut roots = RootCertStore::empty();
        for text in texts {
            let refused = |why: &dyn std::fmt::Display| {
                Error::settings(format!("invalid root certificate: {why}"))
            };
            let before = roots.len();
            let decoded = pennon_evaluator::decode_text(text);
            // Comments around PEM blocks may be in any encoding.
            let text = decoded.as_deref().map_or(&text[..], str::as_bytes);
            // Concatenated files keep their byte order marks, and the parser skips a block that starts with one.
            let text = String::from_utf8_lossy(text).replace('\u{feff}', "");
            for certificate in CertificateDer::pem_slice_iter(text.as_bytes()) {
                let certificate = certificate.map_err(|e| refused(&e))?;
                roots.add(certificate).map_err(|e| refused(&e))?;
            }
            if roots.len() == before {
                return Err(refused(&"no certificate found in the PEM text"));
            }
        }
        configure(roots).map_err(|e| Error::settings(e.to_string()))
    }

    /// Says what to do where the words of rustls do not.
    fn explained(why: io::Error) -> io::Error {
        let known = why.get_ref().and_then(|why| why.downcast_ref());
        match known {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => coded(
                Code::TlsUnsupported,
                "the server does not use TLS; try http://",
            ),
            Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => {
                coded(Code::UntrustedCertificate, &why.to_string())
            }
            _ => why,
        }
    }

    fn coded(code: Code, why: &str) -> io::Error {
        io::Error::other(Error::untrusted(why).with_code(code))
    }

    fn configure(roots: RootCertStore) -> Result<Arc<ClientConfig>, rustls::Error> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions()?;
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }

    /// What the operating system trusts, read once.
    fn system() -> io::Result<Arc<ClientConfig>> {
        static SYSTEM: OnceLock<Arc<ClientConfig>> = OnceLock::new();
        if let Some(config) = SYSTEM.get() {
            return Ok(Arc::clone(config));
        }
        let found = rustls_native_certs::load_native_certs();
        let mut roots = RootCertStore::empty();
        // Some of them are too old to be read, on most systems.
        let (read, _) = roots.add_parsable_certificates(found.certs);
        if read == 0 {
            let why = found.errors.first().map(ToString::to_string);
            let why = why.unwrap_or_else(|| "none found".to_owned());
            let why = format!("cannot load system root certificates: {why}");
            return Err(coded(Code::UntrustedCertificate, &why));
        }
        let config = configure(roots).map_err(io::Error::other)?;
        Ok(Arc::clone(SYSTEM.get_or_init(|| config)))
    }
}
