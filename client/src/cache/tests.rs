//! Locking and replacing the cache file.

use std::time::{Duration, SystemTime};

use pennon_client_core::cache::encode;
use pennon_evaluator::{AgeBound, Snapshot};

use super::file::CacheFile;
use super::*;
use crate::snapshot::held::ClientSnapshot;
use crate::states::{environment, snapshot};

pub(super) fn identity(application: Option<&str>) -> Identity {
    Identity {
        environment: environment(),
        application: application.map(str::to_owned),
    }
}

pub(super) fn held(at: u64) -> ClientSnapshot {
    let loaded = Snapshot::load(&snapshot(0, at)).unwrap();
    let proof = AgeBound::new(Duration::ZERO, Duration::ZERO, Duration::ZERO);
    let bound = Duration::from_secs(10);
    ClientSnapshot::new(loaded, "A".into(), proof, bound, None)
}

pub(super) fn bytes(at: u64, application: Option<&str>) -> Vec<u8> {
    let written = SystemTime::UNIX_EPOCH + Duration::from_secs(1_790_000_000);
    encode(&held(at), &identity(application), written).unwrap()
}

/// The same bytes with a checksum that fits.
fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = crc32fast::hash(&[&bytes[..12], &bytes[16..]].concat()).to_le_bytes();
    bytes[12..16].copy_from_slice(&crc);
    bytes
}

#[test]
fn a_file_is_replaced_whole_and_only_by_who_holds_its_lock() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("flags");
    let one = CacheFile::new(path.clone(), identity(None));
    let unread = one.save(&held(5)).unwrap_err();
    assert_eq!(
        unread.fault(),
        CacheFault::NotWritten,
        "it was not read yet"
    );
    assert!(matches!(one.load(), (None, None)));
    one.save(&held(5)).unwrap();

    let other = CacheFile::new(path.clone(), identity(None));
    let (read, warning) = other.load();
    assert_eq!(read.unwrap().snapshot.version().get(), 5);
    assert_eq!(warning.unwrap().fault(), CacheFault::InUse);
    assert!(other.save(&held(4)).is_err(), "it would put 5 back"); // I6
    drop(one);
    let third = CacheFile::new(path.clone(), identity(None));
    assert!(matches!(third.load(), (Some(_), None)));
    third.save(&held(7)).unwrap();
    let left: Vec<_> = std::fs::read_dir(directory.path()).unwrap().collect();
    assert_eq!(left.len(), 2, "the cache and its lock: {left:?}");
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}

#[test]
fn what_is_not_this_clients_is_left_alone_and_what_is_damaged_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("flags");
    let mut newer = bytes(5, None);
    newer[8] = 2;
    for (before, expected, replaced) in [
        (sealed(newer), CacheFault::NewerFormat, false),
        (bytes(5, Some("shop")), CacheFault::OtherApplication, false),
        (bytes(5, None)[..40].to_vec(), CacheFault::Damaged, true),
        (b"something else".to_vec(), CacheFault::Damaged, true),
    ] {
        std::fs::write(&path, &before).unwrap();
        let file = CacheFile::new(path.clone(), identity(None));
        let (read, warning) = file.load();
        let warning = warning.unwrap();
        assert_eq!((read.is_none(), warning.fault()), (true, expected));
        let text = warning.to_string();
        assert!(text.contains(&path.display().to_string()), "{text}");
        assert_eq!(file.save(&held(7)).is_ok(), replaced, "{text}");
        assert_eq!(std::fs::read(&path).unwrap() == before, !replaced, "{text}");
    }
    // A directory in its place.
    let file = CacheFile::new(directory.path().to_owned(), identity(None));
    assert_eq!(file.load().1.unwrap().fault(), CacheFault::Unreadable);
    assert!(file.save(&held(7)).is_err());
    // No directory at all: nothing is read, and it is said that nothing can be written.
    let file = CacheFile::new(directory.path().join("a/b"), identity(None));
    let (read, warning) = file.load();
    assert_eq!(warning.unwrap().fault(), CacheFault::NotWritten);
    assert!(read.is_none() && file.save(&held(7)).is_err());
}
