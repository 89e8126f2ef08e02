//! `pennon tls`: certificates for a cluster of one's own.
//!
//! What must hold: what is written works together, which is checked before anything is; an authority that
//! is there already is used again and never replaced; private keys are for their owner alone.

use std::io::Write;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use pennon_cli::failure::Failure;
use pennon_cli::output::replacement::Replacement;
use pennon_cli::output::terminal::{Terminal, shown};
use pennon_cluster::net::tls::{Files, Identity};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use serde_json::json;

/// The name of an authority, before what tells it from others.
const AUTHORITY: &str = "Pennon cluster authority";

/// How long an authority lasts, in years.
const AUTHORITY_YEARS: i64 = 20;
pub(super) const DAYS_DEFAULT: u16 = 730;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  pennon tls create 10.0.0.1 10.0.0.2 10.0.0.3    one certificate for three nodes, in ./pennon-tls
  pennon tls create --dir n4 n4.internal          creates a new CA unless n4 has ca.pem and ca.key

Run it again to renew a certificate. The CA is reused, and nodes reload without a restart.")]
pub(crate) enum TlsCommand {
    /// Create a node certificate, and a CA if none exists
    Create(CreateCommand),
}

#[derive(Args, Debug)]
pub(crate) struct CreateCommand {
    /// Host names and IP addresses of the nodes, without ports
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,

    /// Directory for ca.pem, ca.key, node.pem and node.key
    #[arg(long, value_name = "DIR", default_value = "pennon-tls")]
    dir: PathBuf,

    /// Validity period of the certificate
    #[arg(long, value_name = "DAYS", default_value_t = DAYS_DEFAULT, value_parser = clap::value_parser!(u16).range(1..=7300))]
    days: u16,
}

/// `pennon tls`.
pub(crate) fn run(command: TlsCommand, terminal: Terminal) -> Result<(), Failure> {
    let TlsCommand::Create(command) = command;
    create(&command, terminal)
}

/// What was made, and where it is.
pub(crate) struct Made {
    pub(crate) files: Files,
    ca: PathBuf,
    /// The key of the authority, if that is new.
    ca_key: Option<PathBuf>,
    until: Date,
}

/// Makes a certificate for these hosts in a directory, by the authority that is there or a new one.
pub(crate) fn make(dir: &Path, hosts: &[String], days: u16) -> Result<Made, Failure> {
    issue(dir, dir, hosts, days)
}

/// The same with the authority in another directory.
pub(super) fn issue(
    ca_dir: &Path,
    dir: &Path,
    hosts: &[String],
    days: u16,
) -> Result<Made, Failure> {
    for host in hosts {
        check_host(host)?;
    }
    let file = |name: &str| dir.join(name);
    let (ca, ca_key) = (ca_dir.join("ca.pem"), ca_dir.join("ca.key"));
    std::fs::create_dir_all(dir).map_err(|why| Failure::unwritable(dir, &why))?;
    let is_new = !ca.exists() && !ca_key.exists();
    let key = match is_new {
        true => new_key()?,
        false => read_key(&ca_key, &ca)?,
    };
    let today = TimeZone::UTC.to_datetime(Timestamp::now()).date();
    let authority = authority(&key, today)?;
    if is_new {
        let certificate = authority.self_signed(&key).map_err(failed)?;
        commit(write(&ca_key, &key.serialize_pem(), true)?, &ca_key)?;
        commit(write(&ca, &certificate.pem(), false)?, &ca)?;
    }
    let until = today.checked_add(i64::from(days).days()).map_err(failed)?;
    let node_key = new_key()?;
    let node = node(hosts, today, until)?;
    let signed = node.signed_by(&node_key, &Issuer::new(authority, key));
    let signed = signed.map_err(failed)?;
    let (certificate, key) = (file("node.pem"), file("node.key"));
    // Beside the ones in use, until it is known that they work.
    let new = Files {
        certificate: temporary(&certificate),
        key: temporary(&key),
        authority: Some(ca.clone()),
    };
    let written_key = write(&key, &node_key.serialize_pem(), true)?;
    let written_certificate = write(&certificate, &signed.pem(), false)?;
    check(&new, hosts)?;
    belong_as(&new.key, &key)?;
    belong_as(&new.certificate, &certificate)?;
    commit(written_key, &key)?;
    commit(written_certificate, &certificate)?;
    Ok(Made {
        files: Files {
            certificate,
            key,
            authority: Some(ca.clone()),
        },
        ca,
        ca_key: is_new.then_some(ca_key),
        until,
    })
}

fn create(command: &CreateCommand, terminal: Terminal) -> Result<(), Failure> {
    let made = make(&command.dir, &command.hosts, command.days)?;
    let (certificate, key, until) = (&made.files.certificate, &made.files.key, made.until);
    if !terminal.is_table() {
        return terminal.value(&json!({
            "certificate": certificate, "key": key, "ca": made.ca, "new_ca_key": made.ca_key,
            "hosts": command.hosts, "valid_until": until.to_string(),
        }));
    }
    let path = |file: &Path| shown(&file.display().to_string());
    let (certificate, key, ca) = (path(certificate), path(key), path(&made.ca));
    let hosts: Vec<_> = command.hosts.iter().map(|host| shown(host)).collect();
    let hosts = hosts.join(", ");
    terminal.line(format!("{certificate} is valid for {hosts}, until {until}"))?;
    if let Some(ca_key) = &made.ca_key {
        terminal.line(format!(
            "{} is the CA key: keep it safe; nodes do not need it",
            path(ca_key)
        ))?;
    }
    let first = command.hosts.first().map_or("", String::as_str);
    terminal.note(format!(
        "\nNodes:   pennon serve --tls-cert {certificate} --tls-key {key} --peer-ca {ca} …\n\
         Clients: pennon --ca-file {ca} --url https://{}:7400 …",
        url_host(first)
    ));
    Ok(())
}

pub(super) fn check_host(host: &str) -> Result<(), Failure> {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_one = rustls::pki_types::ServerName::try_from(name).is_ok();
    match is_one {
        true => Ok(()),
        false => Err(Failure::usage(format!(
            "{} is not a valid host: expected a name or IP address, without a port or https://",
            shown(host)
        ))),
    }
}

/// The certificate of an authority. All but its time follows from the key, so that is enough to go on
/// signing.
fn authority(key: &KeyPair, today: Date) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::default();
    let id = params.key_identifier(key).into_iter().take(4);
    let id: String = id.map(|byte| format!("{byte:02x}")).collect();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, format!("{AUTHORITY} {id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let until = today.checked_add(AUTHORITY_YEARS.years()).map_err(failed)?;
    valid(&mut params, today, until)?;
    Ok(params)
}

/// The certificate of nodes. They show it to clients, and to each other on both sides.
fn node(hosts: &[String], today: Date, until: Date) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, "Pennon node");
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    valid(&mut params, today, until)?;
    Ok(params)
}

/// From yesterday on: clocks differ.
fn valid(params: &mut CertificateParams, today: Date, until: Date) -> Result<(), Failure> {
    let time = |date: Date| {
        rcgen::date_time_ymd(
            i32::from(date.year()),
            date.month().unsigned_abs(),
            date.day().unsigned_abs(),
        )
    };
    params.not_before = time(today.yesterday().map_err(failed)?);
    params.not_after = time(until);
    Ok(())
}

/// Whether nodes with these files would take each other.
fn check(files: &Files, hosts: &[String]) -> Result<(), Failure> {
    let useless = |why: &dyn std::fmt::Display| {
        let authority = files.authority.as_deref().unwrap_or(Path::new("ca.pem"));
        Failure::other(format!("the certificate failed verification: {why}")).hint(format!(
            "{} and its key must come from pennon tls create; move them away to create a new CA.",
            authority.display()
        ))
    };
    for host in hosts {
        let host = host.replacen('*', "any", 1);
        Identity::read(files.clone(), Some(&host)).map_err(|why| useless(&why))?;
    }
    Ok(())
}

/// Not on the curve that rcgen takes by itself (P-384): signing with that was half of all that a new connection cost
/// a node, and thousands of clients come at once when another node dies.
fn new_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn read_key(key: &Path, ca: &Path) -> Result<KeyPair, Failure> {
    let text = pennon_client::read_text(key).map_err(|why| {
        let (key, ca) = (key.display(), ca.display());
        Failure::other(format!("{key} cannot be read: {why}")).hint(format!(
            "The key of {ca} is required to sign certificates. Restore it, or use another --dir \
             for a new CA."
        ))
    })?;
    KeyPair::from_pem(&text).map_err(|why| Failure::other(format!("{}: {why}", key.display())))
}

fn temporary(file: &Path) -> PathBuf {
    file.with_added_extension("new")
}

fn commit(new: Replacement, file: &Path) -> Result<(), Failure> {
    new.commit().map_err(|why| Failure::unwritable(file, &why))
}

fn write(file: &Path, text: &str, secret: bool) -> Result<Replacement, Failure> {
    let mode = if secret { 0o600 } else { 0o644 };
    let written = Replacement::with_mode(file, &temporary(file), mode).and_then(|new| {
        new.file().write_all(text.as_bytes())?;
        new.file().sync_all()?;
        Ok(new)
    });
    written.map_err(|why| Failure::unwritable(file, &why))
}

/// Gives a file to whom the one belongs that it replaces: the node that reads it may be somebody else than who
/// renews its certificate.
fn belong_as(new: &Path, old: &Path) -> Result<(), Failure> {
    let Ok(before) = std::fs::metadata(old) else {
        return Ok(()); // There is none.
    };
    let given = std::fs::metadata(new).and_then(|now| {
        if (now.uid(), now.gid()) != (before.uid(), before.gid()) {
            chown(new, Some(before.uid()), Some(before.gid()))?;
        }
        std::fs::set_permissions(new, before.permissions())
    });
    given.map_err(|why| {
        let (old, owner) = (old.display(), before.uid());
        Failure::other(format!("{old} cannot be replaced: {why}")).hint(format!(
            "The file is owned by user {owner}: renew it as that user, or as root."
        ))
    })
}

fn failed(why: impl std::fmt::Display) -> Failure {
    Failure::other(format!("cannot create the certificate: {why}"))
}

/// A host as it stands in a URL.
pub(super) fn url_host(host: &str) -> String {
    match host.contains(':') {
        true => format!("[{host}]"),
        false => shown(host),
    }
}
