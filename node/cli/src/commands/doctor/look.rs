//! Asks for everything that `pennon doctor` judges, at all places at the same time.
//!
//! What must hold: it ends within the timeout, whoever hangs: there are three rounds of questions, and each has a
//! third of it. The token goes to the addresses that were given and to no address that a node names (I12). Nothing
//! that is asked needs a leader, but what applications ask themselves.
//!
//! Left out: what any of it means (`judge.rs`).

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all, join4};
use http::header::{DATE, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, Method};
use jiff::Timestamp;
use pennon_client::admin::{Admin, Collection};
use pennon_client::api::{Finding, Operation, ops};
use pennon_client::{Connecting, Connector, Endpoint, Error, Io, TcpConnector};
use pennon_evaluator::Code;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::Instant;

use super::seen::{
    Access, Advertised, Clock, EnvironmentSeen, Given, Node, Numbers, Place, Reached, Ready,
    Refusal, Seen, Silence, TokenGiven,
};
use crate::failure::Failure;
use crate::remote::connection::CliContext;

/// Rounds of questions, one after the other: the addresses; the members, the token and the list of
/// environments; who has what.
const ROUNDS: u32 = 3;

/// A round takes at least so long where it has to: nodes themselves wait a second for each other.
const ROUND_MIN: Duration = Duration::from_millis(1_500);

/// So many environments are looked at: each costs every member a question.
const ENVIRONMENTS_MAX: usize = 20;

/// How a token for pages begins.
const BROWSER: &str = "pn_browser_";

/// Asks everybody everything.
///
/// # Errors
/// Only when the command line cannot be carried out.
pub(super) async fn look(context: &CliContext, environment: Option<&str>) -> Result<Seen, Failure> {
    let within = (context.timeout / ROUNDS).max(ROUND_MIN);
    let asker = Asker { context, within };
    let given = join_all(context.urls.iter().map(|url| asker.given(url))).await;
    let given = given.into_iter().collect::<Result<Vec<_>, _>>()?;
    let Some(at) = base(&given) else {
        return Ok(nobody(given));
    };
    let Given { place, cluster } = &given[at];
    let members = cluster.as_ref().map_or(&[][..], |all| &all.members);
    let advertised = members.iter().map(async |member| Advertised {
        id: member.id,
        place: asker.advertised(&place.url, &member.api).await,
    });
    let (advertised, access, environments, findings) = join4(
        join_all(advertised),
        asker.access(&place.url),
        asker.environments(&place.url, environment),
        asker.findings(&place.url, environment),
    )
    .await;
    let (environments, environments_left) = match environments? {
        Ok((all, left)) => (Ok(all), left),
        Err(refusal) => (Err(refusal), 0),
    };
    Ok(Seen {
        now: Timestamp::now(),
        access: access?,
        advertised,
        environments,
        environments_left,
        findings: findings?,
        base: Some(at),
        given,
    })
}

/// What is known where no node answers.
fn nobody(given: Vec<Given>) -> Seen {
    let refusal = || Refusal {
        status: None,
        caller: None,
        why: "no node responds".to_owned(),
    };
    Seen {
        now: Timestamp::now(),
        given,
        base: None,
        access: Access {
            with: Err(refusal()),
            token: None,
        },
        advertised: Vec::new(),
        environments: Err(refusal()),
        environments_left: 0,
        findings: Err(refusal()),
    }
}

/// The address to ask about everything else: of the cluster that is found first, where a node knows of a leader; of
/// several that do, one in the newest term, and ready and fresh if any is.
pub(super) fn base(given: &[Given]) -> Option<usize> {
    let nodes = || {
        given
            .iter()
            .enumerate()
            .filter(|(_, one)| one.place.node.is_ok())
    };
    let first = nodes().find_map(|(_, one)| one.cluster_id());
    let of_first = nodes().filter(|(_, one)| one.cluster_id() == first);
    // Of equal ones the last counts, which is the first that was given.
    let best = of_first.rev().max_by_key(|(_, one)| {
        let cluster = one.cluster.as_ref().ok();
        // A node that is cut off from its leader still names it, and would report its own lag as the cluster's.
        let node = one.place.node.as_ref();
        let is_ready = !node.is_ok_and(|node| matches!(node.ready, Ready::No(_)));
        let lag = node.ok().and_then(Node::lag);
        let is_fresh = lag.is_some_and(|lag| lag <= Admin::LAG_MAX);
        let has_data = !node.is_ok_and(super::setup::has_no_data);
        let rank =
            cluster.map(|cluster| (cluster.leader.is_some(), cluster.term, is_ready, is_fresh));
        (has_data, rank)
    });
    best.or_else(|| nodes().next()).map(|(at, _)| at)
}

struct Asker<'a> {
    context: &'a CliContext,
    /// For one round.
    within: Duration,
}

impl Asker<'_> {
    /// A client for one address, which asks once.
    fn admin(
        &self,
        url: &str,
        token: Option<&str>,
        connector: Arc<dyn Connector>,
    ) -> Result<Admin, Error> {
        let admin = Admin::new([url], token, connector)?;
        let admin = admin.with_timeout(self.within).with_attempts_max(1);
        match &self.context.authority {
            Some(authority) => admin.with_root_certificate(authority),
            None => Ok(admin),
        }
    }

    /// The same with the token that was given.
    fn with_token(&self, url: &str) -> Result<Admin, Error> {
        self.admin(url, self.context.token.as_deref(), Arc::new(TcpConnector))
    }

    async fn given(&self, url: &str) -> Result<Given, Failure> {
        let admin = self.with_token(url)?.with_stale_reads();
        let (mut place, cluster) = join(self.place(url), admin.cluster()).await;
        let is_node = match &cluster {
            Ok(_) => true,
            // What a port that encrypts says to everybody is no answer to this.
            Err(error) => !error.slug().is_empty() && error.status() != Some(400),
        };
        if is_node && place.node.is_err() {
            // Something in front of it lets only applications and people through.
            place.node = Ok(Node::default());
        }
        let cluster = cluster.map_err(|error| refusal(&error));
        Ok(Given { place, cluster })
    }

    /// Looks at the address that a member names, which has no scheme: the one of the others first.
    async fn advertised(&self, base: &str, api: &str) -> Place {
        let schemes = match base.starts_with("https://") {
            true => ["https://", "http://"],
            false => ["http://", "https://"],
        };
        let [first, second] = schemes.map(|scheme| format!("{scheme}{api}"));
        let place = self.place(&first).await;
        match place.node.as_ref().err().and_then(|silence| silence.code) {
            Some(Code::TlsRequired | Code::TlsUnsupported) => self.place(&second).await,
            _ => place,
        }
    }

    /// Asks what everybody may ask, without a token.
    async fn place(&self, url: &str) -> Place {
        let steps = Arc::new(Steps::default());
        let node = match self.admin(url, None, Arc::clone(&steps) as _) {
            Ok(admin) => node(&admin, &steps).await,
            Err(error) => Err(steps.silence(&error)),
        };
        let url = url.to_owned();
        Place { url, node }
    }

    /// Asks for what only an admin may see.
    async fn access(&self, url: &str) -> Result<Access, Failure> {
        let all = async |admin: Admin| {
            let admin = admin.with_stale_reads();
            let asked = admin
                .call(ops::ListObjects::new("token", None).limit(1))
                .await;
            asked.map(drop).map_err(|error| refusal(&error))
        };
        let nobody = self.admin(url, None, Arc::new(TcpConnector))?;
        let with = all(self.with_token(url)?);
        Ok(match &self.context.token {
            None => Access {
                with: with.await,
                token: None,
            },
            Some(text) => {
                let (with, without) = join(with, all(nobody)).await;
                let token = Some(TokenGiven {
                    needless: without.is_ok(),
                    browser: text.starts_with(BROWSER),
                });
                Access { with, token }
            }
        })
    }

    /// Reads the node's findings, in the time of the last two rounds.
    async fn findings(
        &self,
        url: &str,
        environment: Option<&str>,
    ) -> Result<Result<Vec<Finding>, Refusal>, Failure> {
        let admin = self.with_token(url)?.with_timeout(2 * self.within);
        let request = ops::ListFindings::new().environment(environment);
        Ok(match admin.call(request).await {
            Ok(list) => Ok(list.into_inner().items),
            Err(error) => Err(refusal(&error)),
        })
    }

    /// Looks at one environment, or at all that the token may see; says how many are left out.
    async fn environments(
        &self,
        url: &str,
        only: Option<&str>,
    ) -> Result<Result<(Vec<EnvironmentSeen>, usize), Refusal>, Failure> {
        let admin = self.with_token(url)?;
        let (names, left) = match only {
            Some(name) => (vec![name.to_owned()], 0),
            None => match names(&admin).await {
                Ok(names) => names,
                Err(error) => return Ok(Err(refusal(&error))),
            },
        };
        let all = names.into_iter().map(|name| environment(&admin, name));
        Ok(Ok((join_all(all).await, left)))
    }
}

/// The first environments, and how many more there are.
async fn names(admin: &Admin) -> Result<(Vec<String>, usize), Error> {
    let admin = admin.clone().with_stale_reads();
    let list = admin.list(&Collection::Environments).await?;
    let mut names = Vec::from_iter(list.items.into_iter().map(|one| one.key));
    let left = names.len().saturating_sub(ENVIRONMENTS_MAX);
    names.truncate(ENVIRONMENTS_MAX);
    Ok((names, left))
}

async fn environment(admin: &Admin, name: String) -> EnvironmentSeen {
    // Whoever has any needs none: what is asked is whether there would be one.
    let any = ops::GetSnapshot::new(&name).header(IF_NONE_MATCH, HeaderValue::from_static("*"));
    // It evaluates nothing, so receipts need not allow for it.
    let any = any.header(
        http::HeaderName::from_static("pennon-usage"),
        HeaderValue::from(0),
    );
    let served = admin
        .call(any)
        .await
        .map(drop)
        .map_err(|error| refusal(&error));
    EnvironmentSeen { name, served }
}

/// Asks a node how it is.
async fn node(admin: &Admin, steps: &Steps) -> Result<Node, Silence> {
    let began = Instant::now();
    let ready = async {
        let ready = admin.call(ops::CheckReady::new()).await;
        (ready, began.elapsed())
    };
    let sent = Timestamp::now();
    let page = async {
        let page = admin
            .request(Method::GET, "/metrics", HeaderMap::new(), None)
            .await;
        (page, Timestamp::now())
    };
    let ((ready, took), (page, had)) = join(ready, page).await;
    let (numbers, date) = match page {
        Ok(page) => {
            let date = page.header(DATE.as_str()).map(str::to_owned);
            let text = page.into_body().as_str().map(str::to_owned);
            (Numbers::new(text.unwrap_or_default()), date)
        }
        Err(_) => Default::default(),
    };
    // A relay that is cut off is still ready by default.
    let ready = match numbers.relay_name() {
        Some(_) => admin.call(ops::CheckReady::new().r#for("stream")).await,
        None => ready,
    };
    let is_node = numbers.about("node").or(numbers.relay_name()).is_some();
    let ready = match ready {
        Ok(ready) if ready.status == "ready" => Ready::Yes {
            warning: ready.into_inner().warning,
        },
        Err(error) if error.slug() == "not-ready" => Ready::No(reasons(&error)),
        _ if is_node => Ready::Unsaid,
        Err(error) if error.code() != Some(Code::UnexpectedResponse) => {
            return Err(steps.silence(&error));
        }
        _ => return Err(steps.silence_of(None, "unexpected response".to_owned())),
    };
    let clock = date.and_then(|date| Clock::read(&date, sent, had));
    Ok(Node {
        took: Some(took),
        numbers,
        ready,
        clock,
    })
}

/// Why a node is not ready.
fn reasons(error: &Error) -> String {
    let reasons = error.problem().and_then(|said| said.field("reasons"));
    let reasons = reasons.and_then(|reasons| reasons.as_array());
    let reasons = reasons.into_iter().flatten().filter_map(|one| one.as_str());
    reasons.collect::<Vec<_>>().join("; ")
}

fn refusal(error: &Error) -> Refusal {
    let caller = error
        .problem()
        .and_then(|problem| problem.field("caller")?.as_str());
    Refusal {
        status: error.status(),
        caller: caller.map(Into::into),
        why: said(error),
    }
}

/// What went wrong, without where: that is said already.
fn said(error: &Error) -> String {
    let detail = error.problem().map(|problem| problem.detail());
    match detail.filter(|detail| !detail.is_empty()) {
        Some(detail) => detail.to_owned(),
        None => {
            let (text, at) = (error.to_string(), error.endpoint().unwrap_or_default());
            let text = text.strip_suffix(&format!(" [{at}]")).unwrap_or(&text);
            text.to_owned()
        }
    }
}

impl Given {
    /// The cluster that the node there belongs to, if it says so.
    pub(super) fn cluster_id(&self) -> Option<&str> {
        let node = self.place.node.as_ref().ok();
        let told = node.and_then(|node| node.numbers.about("cluster"));
        told.or_else(|| Some(&self.cluster.as_ref().ok()?.cluster_id))
    }
}

/// Connects, and remembers how far that came: an error alone does not say it.
#[derive(Debug, Default)]
struct Steps(AtomicU8);

impl Steps {
    fn reach(&self, reached: Reached) {
        self.0.fetch_max(reached as u8, Ordering::Relaxed);
    }

    fn silence(&self, error: &Error) -> Silence {
        self.silence_of(error.code(), said(error))
    }

    fn silence_of(&self, code: Option<Code>, why: String) -> Silence {
        let all = [Reached::Connected, Reached::Refused, Reached::Named];
        let now = self.0.load(Ordering::Relaxed);
        let reached = all.into_iter().find(|step| *step as u8 == now);
        let reached = reached.unwrap_or(Reached::Nothing);
        Silence { reached, code, why }
    }
}

impl Connector for Steps {
    fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> Connecting<'a> {
        Box::pin(async move {
            let found = lookup_host((endpoint.host(), endpoint.port())).await?;
            let found: Vec<_> = found.collect();
            self.reach(Reached::Named);
            let stream = TcpStream::connect(&found[..]).await.inspect_err(|why| {
                if why.kind() == ErrorKind::ConnectionRefused {
                    self.reach(Reached::Refused);
                }
            })?;
            self.reach(Reached::Connected);
            Ok(Box::new(stream) as Box<dyn Io>)
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;
    use crate::remote::connection::ConnectionArgs;

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_gets_a_third_of_the_timeout() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let command = ConnectionArgs::augment_args(clap::Command::new("pennon"));
        let matches = command.get_matches_from(["pennon", "--url", &url, "--timeout", "9s"]);
        let connection = ConnectionArgs::from_arg_matches(&matches).unwrap();

        let began = Instant::now();
        let seen = look(&connection.context().unwrap(), None).await.unwrap();
        assert!(seen.given[0].place.node.is_err());
        assert_eq!(began.elapsed().as_secs(), 3);
    }
}
