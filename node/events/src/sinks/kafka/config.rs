//! The settings of a Kafka sink, and their translation for librdkafka.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use pennon_cluster::outbound;
use serde::Deserialize;

use crate::sinks::SinkError;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(in crate::sinks) struct Config {
    brokers: Vec<String>,
    pub(super) topic: String,
    #[serde(default)]
    tls: bool,
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    user: Option<String>,
    password_file: Option<PathBuf>,
    #[serde(default)]
    mechanism: Mechanism,
}

#[derive(Clone, Copy, Default, Deserialize)]
enum Mechanism {
    #[default]
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    Scram256,
    #[serde(rename = "SCRAM-SHA-512")]
    Scram512,
}

impl Config {
    /// The properties that select the brokers and authenticate. Reads the files anew, so that they can be rotated.
    pub(super) fn properties(&self) -> Result<BTreeMap<&'static str, String>, SinkError> {
        if self.brokers.is_empty() {
            return Err("brokers must list at least one host:port".into());
        }
        if self.topic.is_empty() {
            return Err("topic must not be empty".into());
        }
        if self.user.is_some() != self.password_file.is_some() {
            return Err("user and password-file must be set together".into());
        }
        if self.cert_file.is_some() != self.key_file.is_some() {
            return Err("cert-file and key-file must be set together".into());
        }
        let uses_tls = self.tls || self.ca_file.is_some() || self.cert_file.is_some();
        let protocol = match (self.user.is_some(), uses_tls) {
            (false, false) => "plaintext",
            (false, true) => "ssl",
            (true, false) => "sasl_plaintext",
            (true, true) => "sasl_ssl",
        };
        let mut properties = BTreeMap::from([
            ("bootstrap.servers", self.brokers.join(",")),
            ("security.protocol", protocol.into()),
        ]);
        if uses_tls {
            let authorities = match &self.ca_file {
                Some(path) => read_pem(path, "ca-file", "CERTIFICATE")?,
                None => default_certificates(),
            };
            properties.insert("ssl.ca.pem", authorities);
        }
        if let (Some(certificate), Some(key)) = (&self.cert_file, &self.key_file) {
            let certificate = read_pem(certificate, "cert-file", "CERTIFICATE")?;
            properties.insert("ssl.certificate.pem", certificate);
            properties.insert("ssl.key.pem", read_pem(key, "key-file", "PRIVATE KEY")?);
        }
        if let Some(user) = &self.user {
            let mechanism = match self.mechanism {
                Mechanism::Plain => "PLAIN",
                Mechanism::Scram256 => "SCRAM-SHA-256",
                Mechanism::Scram512 => "SCRAM-SHA-512",
            };
            let password = outbound::password(self.password_file.as_ref())?;
            properties.insert("sasl.mechanism", mechanism.into());
            properties.insert("sasl.username", user.clone());
            properties.insert("sasl.password", password);
        }
        Ok(properties)
    }
}

fn read_pem(path: &Path, setting: &str, label: &str) -> Result<String, SinkError> {
    let text = pennon_client::read_text(path)
        .map_err(|why| format!("cannot read {}: {why}", path.display()))?;
    if !text.contains(&format!("{label}-----")) {
        return Err(format!("{setting} contains no {}", label.to_lowercase()).into());
    }
    if text.contains("ENCRYPTED PRIVATE KEY-----") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(format!("{setting} is encrypted; decrypt it with `openssl pkey`").into());
    }
    Ok(outbound::joined_pem(&text))
}

/// The certificates that the other outbound connections trust. The bundled OpenSSL does not know where they are.
fn default_certificates() -> String {
    let mut text = String::new();
    for certificate in outbound::default_authorities() {
        text += "-----BEGIN CERTIFICATE-----\n";
        for line in certificate.chunks(48) {
            BASE64_STANDARD.encode_string(line, &mut text);
            text.push('\n');
        }
        text += "-----END CERTIFICATE-----\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN EC PRIVATE KEY-----\nAA==\n-----END EC PRIVATE KEY-----\n";

    /// `$` in the settings stands for a folder with some files.
    fn properties(settings: &str) -> Result<BTreeMap<&'static str, String>, SinkError> {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("cert", format!("\u{feff}{CERTIFICATE}")),
            ("key", KEY.into()),
            ("locked", KEY.replace("EC", "ENCRYPTED")),
            ("password", "\u{feff}secret\r\n".into()),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let settings = settings.replace('$', folder.path().to_str().unwrap());
        let text = format!("brokers = ['a:1', 'b:2']\ntopic = 'events'\n{settings}");
        toml::from_str::<Config>(&text).unwrap().properties()
    }

    #[test]
    fn the_settings_select_the_protocol() {
        let login = "user = 'u'\npassword-file = '$/password'";
        for (settings, protocol) in [
            ("", "plaintext"),
            ("tls = true", "ssl"),
            ("ca-file = '$/cert'", "ssl"),
            ("cert-file = '$/cert'\nkey-file = '$/key'", "ssl"),
            (login, "sasl_plaintext"),
            (&format!("{login}\ntls = true"), "sasl_ssl"),
        ] {
            let found = properties(settings).unwrap();
            assert_eq!(found["security.protocol"], protocol, "{settings}");
        }
    }

    #[test]
    fn files_are_passed_as_clean_text() {
        let found = properties(
            "ca-file = '$/cert'\ncert-file = '$/cert'\nkey-file = '$/key'
             user = 'u'\npassword-file = '$/password'\nmechanism = 'SCRAM-SHA-256'",
        );
        let expected = [
            ("bootstrap.servers", "a:1,b:2"),
            ("security.protocol", "sasl_ssl"),
            ("ssl.ca.pem", CERTIFICATE),
            ("ssl.certificate.pem", CERTIFICATE),
            ("ssl.key.pem", KEY),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.username", "u"),
            ("sasl.password", "secret"),
        ];
        let expected = expected.map(|(name, value)| (name, value.to_owned()));
        assert_eq!(found.unwrap(), expected.into());
    }

    #[test]
    fn tls_without_a_ca_file_trusts_the_system() {
        let text = &properties("tls = true").unwrap()["ssl.ca.pem"];
        let found = CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap);
        let system = rustls_native_certs::load_native_certs().certs;
        assert_eq!(Vec::from_iter(found), system);
    }

    #[test]
    fn wrong_settings_are_explained() {
        for (settings, error) in [
            ("user = 'u'", "user and password-file must be set"),
            ("key-file = '$/key'", "cert-file and key-file must be set"),
            ("ca-file = '$/key'", "ca-file contains no certificate"),
            ("ca-file = '$/absent'", "cannot read"),
            (
                "cert-file = '$/cert'\nkey-file = '$/cert'",
                "key-file contains no private key",
            ),
            (
                "cert-file = '$/cert'\nkey-file = '$/locked'",
                "key-file is encrypted",
            ),
        ] {
            let found = properties(settings).unwrap_err().to_string();
            assert!(found.starts_with(error), "{found}");
        }
    }
}
