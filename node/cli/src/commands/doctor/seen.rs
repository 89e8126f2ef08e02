//! What `pennon doctor` was told, before anybody judges it.
//!
//! What must hold: what was not said is missing, and never a number.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use pennon_client::admin::Cluster;
use pennon_client::api::Finding;
use pennon_evaluator::Code;

/// `Date` tells whole seconds, of a clock that may have been looked at a second ago.
const DATE_STEP: SignedDuration = SignedDuration::from_secs(2);

/// Everything that was told.
#[derive(Debug)]
pub(super) struct Seen {
    /// When.
    pub(super) now: Timestamp,
    /// What is at each address that was given.
    pub(super) given: Vec<Given>,
    /// The one among them that was asked about everything else; none when no node answers.
    pub(super) base: Option<usize>,
    /// What the token may do.
    pub(super) access: Access,
    /// What is where each member says that its API is.
    pub(super) advertised: Vec<Advertised>,
    /// The environments that were looked at, or why there are none.
    pub(super) environments: Result<Vec<EnvironmentSeen>, Refusal>,
    /// How many more there are.
    pub(super) environments_left: usize,
    /// The node's own findings.
    pub(super) findings: Result<Vec<Finding>, Refusal>,
}

/// An address that was given.
#[derive(Debug)]
pub(super) struct Given {
    pub(super) place: Place,
    /// The cluster as the node there sees it.
    pub(super) cluster: Result<Cluster, Refusal>,
}

/// Where a member says that its API is.
#[derive(Debug)]
pub(super) struct Advertised {
    /// The member.
    pub(super) id: u64,
    pub(super) place: Place,
}

/// What was found at one address.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) url: String,
    pub(super) node: Result<Node, Silence>,
}

/// What a node says of itself to everybody.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// Until it had answered, with the time to connect; none when it was not asked this.
    pub(super) took: Option<Duration>,
    /// Its numbers; empty when they are not to be seen from here.
    pub(super) numbers: Numbers,
    pub(super) ready: Ready,
    pub(super) clock: Option<Clock>,
}

impl Node {
    /// An upper bound on how far it is behind the cluster.
    pub(super) fn lag(&self) -> Option<Duration> {
        let seconds = self.numbers.get("pennon_staleness_seconds")?;
        Duration::try_from_secs_f64(seconds).ok()
    }
}

/// Whether a node should get traffic.
#[derive(Debug, Default)]
pub(super) enum Ready {
    /// It did not say.
    #[default]
    Unsaid,
    /// It should, and may complain of something all the same.
    Yes { warning: Option<String> },
    /// It should not; why.
    No(String),
}

/// Why no node is known to be at an address.
#[derive(Clone, Debug)]
pub(super) struct Silence {
    pub(super) reached: Reached,
    pub(super) code: Option<Code>,
    /// What went wrong, in the words of whoever noticed.
    pub(super) why: String,
}

/// How far a connection came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reached {
    /// Nobody knows the name.
    Nothing,
    /// The name is known, and nothing came back.
    Named,
    /// Somebody said that nobody listens.
    Refused,
    /// Somebody listens.
    Connected,
}

/// A question that was not answered as it was meant.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    pub(super) status: Option<u16>,
    /// How the node describes a token that lacks the permission.
    pub(super) caller: Option<String>,
    pub(super) why: String,
}

/// What may be done, found out by asking for what only an admin may see.
#[derive(Debug)]
pub(super) struct Access {
    /// With the token that was given, if one was.
    pub(super) with: Result<(), Refusal>,
    /// About the token, if one was given.
    pub(super) token: Option<TokenGiven>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct TokenGiven {
    /// The same may be seen without it.
    pub(super) needless: bool,
    /// It is one for pages, which get values and no snapshots.
    pub(super) browser: bool,
}

/// How one environment is.
#[derive(Debug)]
pub(super) struct EnvironmentSeen {
    pub(super) name: String,
    /// Whether an application with this token would get its flags.
    pub(super) served: Result<(), Refusal>,
}

/// How far the clock of a node is ahead of the one here, at least and at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Clock {
    pub(super) least: SignedDuration,
    pub(super) most: SignedDuration,
}

impl Seen {
    /// Whether only relays respond, which know nothing of the cluster's members or objects.
    pub(super) fn is_at_relay(&self) -> bool {
        let node = self.base_node();
        node.is_some_and(|node| node.numbers.relay_name().is_some())
    }

    /// The node that was asked about everything.
    pub(super) fn base_node(&self) -> Option<&Node> {
        self.given[self.base?].place.node.as_ref().ok()
    }
}

impl Refusal {
    /// Whether the token is missing, unknown, or not for this.
    pub(super) fn is_denied(&self) -> bool {
        matches!(self.status, Some(401 | 403))
    }
}

impl Clock {
    /// Reads the `Date` of an answer that was asked for and had between two moments.
    pub(super) fn read(date: &str, sent: Timestamp, had: Timestamp) -> Option<Clock> {
        let date = jiff::fmt::rfc2822::parse(date).ok()?.timestamp();
        Some(Clock {
            least: date.duration_since(had),
            most: date.duration_since(sent) + DATE_STEP,
        })
    }
}

/// The page that a node has for Prometheus.
#[derive(Clone, Debug, Default)]
pub(super) struct Numbers(String);

impl Numbers {
    pub(super) fn new(page: String) -> Numbers {
        Numbers(page)
    }

    /// The number under a name, for the label if it has one.
    pub(super) fn get(&self, name: &str) -> Option<f64> {
        self.all(name).next().map(|(_, number)| number)
    }

    /// All numbers under a name, each with its labels as they are written.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, number) = match rest.strip_prefix('{') {
                Some(rest) => rest.rsplit_once("} ")?,
                None => ("", rest.strip_prefix(' ')?),
            };
            let number = number.split(' ').next()?.parse().ok()?;
            Some((labels, number))
        })
    }

    pub(super) fn relay_name(&self) -> Option<&str> {
        value(self.all("pennon_relay_info").next()?.0, "node")
    }

    /// What the node says that it is: `node`, `release` or `cluster`.
    pub(super) fn about(&self, label: &str) -> Option<&str> {
        let (labels, _) = self.all("pennon_node_info").next()?;
        value(labels, label)
    }
}

/// The value of one label.
pub(super) fn value<'a>(labels: &'a str, label: &str) -> Option<&'a str> {
    let mut parts = labels.split("\",");
    parts.find_map(|part| {
        let rest = part.strip_prefix(label)?.strip_prefix("=\"")?;
        Some(rest.strip_suffix('"').unwrap_or(rest))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_by_their_whole_name() {
        let page = "# TYPE pennon_term gauge\npennon_term 7.0\npennon_terminal 9\n\
            pennon_node_info{node=\"n1\",release=\"0.8.0\",cluster=\"c 1\"} 1\n\
            certificate{for=\"clients\"} 17.5\ncertificate{for=\"peers\"} 18.0 123\n# EOF\n";
        let numbers = Numbers::new(page.to_owned());
        assert_eq!(numbers.get("pennon_term"), Some(7.0));
        assert_eq!(numbers.get("pennon_ter"), None);
        assert_eq!(numbers.about("node"), Some("n1"));
        assert_eq!(numbers.about("cluster"), Some("c 1"));
        assert_eq!(numbers.about("nobody"), None);
        let all: Vec<_> = numbers.all("certificate").collect();
        assert_eq!(all, [("for=\"clients\"", 17.5), ("for=\"peers\"", 18.0)]);
    }

    #[test]
    fn a_clock_is_known_as_well_as_its_answer_allows() {
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let read = |date: &str| {
            Clock::read(
                date,
                at("2026-12-23T02:00:10.5Z"),
                at("2026-12-23T02:00:11Z"),
            )
        };
        let clock = read("Wed, 23 Dec 2026 02:00:10 GMT").unwrap();
        assert_eq!(clock.least, SignedDuration::from_secs(-1));
        assert_eq!(clock.most, SignedDuration::from_millis(1_500));
        assert_eq!(read("yesterday"), None);
    }
}
