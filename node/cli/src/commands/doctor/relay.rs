//! Judges a relay at one of the given addresses.

use super::finding::{Finding, State};
use super::seen::{Given, Ready};

pub(super) fn relay(given: &Given) -> Option<Finding> {
    const CHECK: &str = "relay";
    let node = given.place.node.as_ref().ok()?;
    let name = node.numbers.relay_name()?;
    let number = |metric| node.numbers.get(metric).unwrap_or(0.0);
    let version = number("pennon_version");
    Some(match &node.ready {
        Ready::Yes { .. } => {
            let streams = number("pennon_streams");
            let text = format!(
                "relay {name} follows the cluster: version {version}, open streams: {streams}"
            );
            Finding::new(State::Good, CHECK, text)
        }
        Ready::No(why) => {
            let text = format!(
                "relay {name} is at version {version}, and its clients get no changes: {why}"
            );
            Finding::new(State::Bad, CHECK, text)
                .todo("Check its token and its network path to the nodes, and run pennon doctor with a node's URL.")
        }
        Ready::Unsaid => Finding::new(
            State::Unknown,
            CHECK,
            format!("relay {name} did not say whether it is ready"),
        ),
    })
}

pub(super) fn connections(given: &Given) -> Option<Finding> {
    let numbers = &given.place.node.as_ref().ok()?.numbers;
    Some(super::member::connections(numbers)?.of(numbers.relay_name()?))
}

pub(super) fn workloads(given: &Given) -> Vec<Finding> {
    let numbers = given.place.node.as_ref().ok().map(|node| &node.numbers);
    let Some((numbers, name)) = numbers.and_then(|all| Some((all, all.relay_name()?))) else {
        return Vec::new();
    };
    let problems = super::workloads::problems(numbers).into_iter();
    problems.map(|one| one.of(name)).collect()
}
