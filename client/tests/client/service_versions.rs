//! The version of the program, from the option or from OpenTelemetry's variable.

use std::process::Command;

use pennon_client::Client;
use serde_json::Value;

use crate::common::net::Net;

const CASE: &str = "PENNON_TEST_CASE";

/// A test cannot set a variable safely, so it runs itself again for each case.
#[test]
fn the_header_is_as_the_kit_says() {
    if let Ok(case) = std::env::var(CASE) {
        return check(&serde_json::from_str(&case).unwrap());
    }
    let kit = include_str!("../../conformance/service-versions.json");
    let kit: Value = serde_json::from_str(kit).unwrap();
    for case in kit["cases"].as_array().unwrap() {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "service_versions::the_header_is_as_the_kit_says"]);
        child.env(CASE, case.to_string());
        match case["variable"].as_str() {
            Some(variable) => child.env("OTEL_RESOURCE_ATTRIBUTES", variable),
            None => child.env_remove("OTEL_RESOURCE_ATTRIBUTES"),
        };
        let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{case}: {output}");
    }
}

#[tokio::main(flavor = "current_thread")]
async fn check(case: &Value) {
    let (net, mut requests) = Net::new();
    let builder = Client::builder(["http://n1:1"]).environment("production");
    let mut builder = builder.connector(net);
    if let Some(option) = case["option"].as_str() {
        builder = builder.service_version(option);
    }
    let _client = builder.start().unwrap();
    let request = requests.recv().await.unwrap();
    let header = request.headers.get("pennon-service-version");
    let header = header.map(|value| value.to_str().unwrap());
    assert_eq!(header, case["header"].as_str());
}
