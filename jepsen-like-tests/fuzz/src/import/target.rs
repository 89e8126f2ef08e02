//! What must hold for any file: the importer does not panic, and the flags that it accepts compile
//! within a cluster's default limits, load into a snapshot and evaluate. The node's tests run this too.

use pennon_evaluator::document::Document;
use pennon_evaluator::{
    ConfigSnapshot, EnvironmentKey, Extended, FlagConfig, Limits, SegmentPolicy, Snapshot, Subject,
    TargetingPolicy, Version,
};
use pennon_import::{ReadError, Sdk, Translation, Vendor};

macro_rules! forms {
    ($($name:literal),*) => {
        vec![$(include_bytes!(concat!("../../../../node/import/src/tests/forms/", $name)).to_vec()),*]
    };
}

pub(crate) fn seeds(vendor: Vendor) -> Vec<Vec<u8>> {
    match vendor {
        Vendor::Launchdarkly => forms![
            "launchdarkly-payload.json",
            "launchdarkly-stream.txt",
            "launchdarkly-rest.json"
        ],
        Vendor::Unleash => forms![
            "unleash-client.json",
            "unleash-state.json",
            "unleash-batch.json",
            "unleash-admin.json"
        ],
        Vendor::Flagd => forms!["flagd-list.json", "flagd-manifest.yaml"],
    }
}

/// Returns the kinds of outcome that the input had.
pub(crate) fn run(vendor: Vendor, input: &[u8]) -> Vec<&'static str> {
    let text = String::from_utf8_lossy(input);
    let sdks: [&[Sdk]; 4] = [
        &[],
        &[Sdk::FlagdV1, Sdk::UnleashLegacy],
        &[Sdk::FlagdV3, Sdk::Python],
        &[Sdk::Node],
    ];
    let sdks = sdks[input.len() % sdks.len()];
    let read = match vendor.read(&text, sdks, None) {
        Err(ReadError::Environment { found, .. }) => {
            vendor.read(&text, sdks, Some(&found[input.len() % found.len()]))
        }
        read => read,
    };
    let mut translation = match read {
        Ok(translation) => translation,
        Err(ReadError::Syntax(_)) => return vec!["syntax"],
        Err(ReadError::Form(_) | ReadError::WrongVendor(_)) => return vec!["form"],
        Err(why @ ReadError::Environment { .. }) => {
            panic!("an offered environment is refused: {why}")
        }
    };
    translation.validate();
    assert!(
        translation
            .off
            .iter()
            .all(|key| translation.flags.contains_key(key))
    );
    assert!(
        translation
            .removed
            .iter()
            .all(|key| !translation.flags.contains_key(key))
    );
    let snapshot = snapshot(&translation);
    let outcomes = translation.flags.iter().map(|(key, one)| {
        let Ok(one) = one else {
            return "refused";
        };
        assert_eq!(one.policy.enabled, !translation.off.contains(key), "{key}");
        let evaluation = snapshot.evaluate(key, &Subject::new("ann"));
        assert_eq!(evaluation.flag, Some(key.as_str()));
        "imported"
    });
    outcomes.collect()
}

/// Compiles what was not refused, from its JSON as a node does.
pub(crate) fn snapshot(translation: &Translation) -> Snapshot {
    let environment: EnvironmentKey = "e".parse().unwrap();
    let at = Version::ZERO;
    let limits = &Limits::DEFAULT;
    let mut states = Vec::new();
    for (key, one) in translation.flags.iter().chain(&translation.segments) {
        let Ok(one) = one else {
            continue;
        };
        let state = match &one.flag {
            Some(flag) => {
                let config = Extended::<FlagConfig>::parse(
                    &key.parse().unwrap(),
                    &flag.to_json().to_string(),
                );
                let policy = Extended::<TargetingPolicy>::parse(&one.policy.to_json().to_string());
                policy
                    .unwrap()
                    .compile(&config.unwrap(), [at; 3], translation, limits)
            }
            None => {
                let segment = Extended::<SegmentPolicy>::parse(&one.segment.to_json().to_string());
                segment
                    .unwrap()
                    .compile(&key.parse().unwrap(), [at; 2], translation, limits)
            }
        };
        states.push(state.unwrap().encoded(&environment));
    }
    Snapshot::load(&ConfigSnapshot::new(environment, at, states).unwrap()).unwrap()
}
