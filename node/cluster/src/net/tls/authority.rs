//! When the CA of a node's own certificate ends. Peers ignore that time, but curl and Node.js do not.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, RootCertStore};

use super::{expiry, verify};

/// Since 1970. While a CA is replaced, the file also has another one, which does not count.
pub(super) fn end_of_issuer(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
) -> Option<Duration> {
    let issuers = authorities.iter().filter(|one| has_issued(one, chain));
    // A CA that was renewed with its key can be there twice.
    issuers.filter_map(expiry).max()
}

fn has_issued(authority: &CertificateDer<'static>, chain: &[CertificateDer<'static>]) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([authority.clone()]);
    // The name is checked last, so only a chain that leads to this CA fails for it.
    matches!(
        verify(chain, Arc::new(roots), "a.invalid", UnixTime::now()),
        Ok(())
            | Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
            ))
    )
}
