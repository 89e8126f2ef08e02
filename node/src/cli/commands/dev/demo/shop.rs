//! The sample shop: real clients of three services, and made-up visitors.

use std::time::Duration;

use futures_util::future::join_all;
use pennon_cli::failure::Failure;
use pennon_client::{Client, Subject};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::time::{MissedTickBehavior, interval};

use super::{ENVIRONMENT, HARMFUL, HEALTHY, KILLED, Release};

/// A guard needs about 40 visitors a second to decide within half a minute.
const VISITORS_PER_TICK: usize = 4;
const TICK: Duration = Duration::from_millis(100);

/// The share of visitors that succeed, and the same with the harmful variant.
const SUCCESS: f64 = 0.95;
const SUCCESS_WITH_BUG: f64 = 0.5;

/// What a process of a service does for a visitor.
type Visit = fn(&Client, &Subject, &mut StdRng);

/// By service: its name, its number of hosts and its code.
const SERVICES: [(&str, usize, Visit); 3] = [
    ("sample-checkout", 2, check_out),
    ("sample-search", 2, search),
    ("sample-storefront", 1, browse),
];

pub(crate) struct Shop {
    services: Vec<(Vec<Client>, Visit)>,
}

impl Shop {
    pub(super) async fn connect(urls: &[String]) -> Result<Self, Failure> {
        let mut services = Vec::new();
        for (service, hosts, visit) in SERVICES {
            let mut clients = Vec::new();
            for host in (1..=hosts).map(|n| format!("{service}-{n}")) {
                let builder = Client::builder(urls).environment(ENVIRONMENT);
                let builder = builder.service(service).client_id(&host).host(host);
                clients.push(builder.connect().await?);
            }
            services.push((clients, visit));
        }
        Ok(Self { services })
    }

    /// Sends the last counts and the goodbyes.
    pub(crate) async fn close(&self) {
        let clients = self.services.iter().flat_map(|(clients, _)| clients);
        join_all(clients.map(|client| client.close())).await;
    }

    pub(super) async fn serve(&self) {
        let mut random = StdRng::from_rng(&mut rand::rng());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for _ in 0..VISITORS_PER_TICK {
                let visitor = visitor(&mut random);
                for (clients, visit) in &self.services {
                    if let Some(client) = clients.choose(&mut random) {
                        visit(client, &visitor, &mut random);
                    }
                }
            }
        }
    }
}

fn visitor(random: &mut StdRng) -> Subject {
    let mut one_of = |all: &[&'static str]| all[random.random_range(0..all.len())];
    let attributes = [
        ("country", one_of(&["DE", "FR", "US", "BR", "JP"])),
        ("app_version", one_of(&["2.2.0", "2.4.1", "3.0.0"])),
        ("plan", one_of(&["free", "free", "gold"])),
        (
            "signed_up",
            one_of(&["2022-05-01T00:00:00Z", "2025-09-01T00:00:00Z"]),
        ),
    ];
    let key = format!("sample-{}", random.random::<u32>());
    let subject = Subject::new(key.as_str())
        .with("email", format!("{key}@example.com").as_str())
        .with("orders", random.random_range(0..6_i64));
    let add = |subject: Subject, (name, value): (&str, &str)| subject.with(name, value);
    attributes.into_iter().fold(subject, add)
}

fn check_out(flags: &Client, visitor: &Subject, random: &mut StdRng) {
    if flags.is_enabled("checkout.new-ui", visitor) {
        flags.is_enabled("checkout.express-lane", visitor);
    }
    flags.is_enabled("payments.apple-pay", visitor);
    flags.number("pricing.discount-percent", visitor, 0.0);
    flags.is_enabled("ops.read-only", visitor);
    attempt(flags, visitor, random, &HEALTHY, SUCCESS);
}

fn search(flags: &Client, visitor: &Subject, random: &mut StdRng) {
    flags.string("search.ranking-v2", visitor, "bm25");
    attempt(flags, visitor, random, &HARMFUL, SUCCESS_WITH_BUG);
}

fn browse(flags: &Client, visitor: &Subject, random: &mut StdRng) {
    flags.value("homepage.banner", visitor, Value::Null);
    flags.is_enabled("checkout.new-ui", visitor);
    flags.is_enabled(KILLED, visitor);
    if random.random_bool(0.1) {
        // Mistyped on purpose: the flag is ops.read-only.
        flags.is_enabled("ops.read_only", visitor);
    }
}

/// Uses the feature of a release, which succeeds at this rate while it is on.
fn attempt(flags: &Client, visitor: &Subject, random: &mut StdRng, release: &Release, rate: f64) {
    let found = flags.evaluate(release.flag, visitor);
    let is_on = found.variant() == Some("on");
    // Outcomes are stored, so a demo that runs for days sends them only while they are measured.
    if found.experiment().is_some() && random.random_bool(if is_on { rate } else { SUCCESS }) {
        flags.track(release.metric, visitor, None);
    }
}
