//! Describing and starting a client.
//!
//! What must hold: what is wrong with the description is said before anything is sent; what is not
//! said has one default, written here.
//!
//! Left out: everything after the start.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pennon_client_core::exposures::{CAPACITY_DEFAULT, check_capacity};
use pennon_client_core::reporter::Origin;
use pennon_client_core::settings;
use pennon_evaluator::Version;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::blocking::BlockingClient;
use crate::broken::Broken;
use crate::cache::{self, Cache, Identity};
use crate::error::Error;
use crate::eval::evaluation::StalePolicy;
use crate::eval::flags::{Client, Shared, TaskGuard};
use crate::eval::status::Report;
use crate::eval::task::Task;
use crate::exposures::{self, Exposures};
use crate::net::endpoint::{Connector, Endpoint, TcpConnector};
use crate::net::proxy::ProxyConnector;
#[cfg(feature = "tls")]
use crate::net::tls::{Roots, Tls};
use crate::net::token::{RenewedToken, Token};
use crate::platform::clock::{BootClock, Clock};
use crate::platform::logging::emit;
use crate::platform::process::{Instance, host_name, program_name};
use crate::session::{Counters, Event, Polling, Session, Settings};
use crate::snapshot::held::{Restored, Source};
use crate::transport::bare::Offers;
use crate::transport::receipts::Receipts;
use crate::transport::usage::Usage;
use crate::transport::{Driver, Link, OnVersion};

/// How long [`ClientBuilder::connect`] waits for the first snapshot unless told otherwise.
pub const CONNECT_DEADLINE_DEFAULT: Duration = Duration::from_secs(10);
/// How long a client that has a state already waits for a node.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(1);

/// Describes a client. See [`Client::builder`].
#[must_use]
pub struct ClientBuilder {
    urls: Vec<String>,
    fallback_urls: Vec<String>,
    environment: Option<String>,
    application: Option<String>,
    token: Result<Token, Error>,
    staleness_max: Option<Duration>,
    policy: StalePolicy,
    connect_deadline: Duration,
    connector: Arc<dyn Connector>,
    clock: Arc<dyn Clock>,
    seed: Option<u64>,
    client_id: Option<String>,
    service: Option<String>,
    service_version: Option<String>,
    host: Option<String>,
    is_on_demand: bool,
    has_live_review: bool,
    language: &'static str,
    cache_file: Option<PathBuf>,
    bootstrap: Option<Vec<u8>>,
    inherited: Option<Restored>,
    proxy: Option<String>,
    polling: Polling,
    on_version: Option<OnVersion>,
    exposures: Exposures,
    exposure_capacity: usize,
    broken: Option<Broken>,
    #[cfg(feature = "tls")]
    root_certificates: Vec<Roots>,
}

impl Client {
    /// Begins to describe a client of these nodes. Any of them will do; several let the client go
    /// elsewhere when one fails.
    pub fn builder<I>(urls: I) -> ClientBuilder
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        ClientBuilder::new(urls)
    }

    /// Connects as the environment variables say: `PENNON_URL` (URLs with commas between them),
    /// `PENNON_FALLBACK_URL`, `PENNON_ENV`, `PENNON_PROXY`, `PENNON_ON_DEMAND`, `PENNON_LIVE_REVIEW`, and `PENNON_TOKEN` or `PENNON_TOKEN_FILE`; with the feature `tls` also
    /// `PENNON_CA_FILE`, whom to trust in the place of those that the system trusts.
    ///
    /// # Errors
    /// When `PENNON_URL` or `PENNON_ENV` is missing, or as [`ClientBuilder::connect`].
    pub async fn from_env() -> Result<Client, Error> {
        ClientBuilder::from_env()?.connect().await
    }
}

impl ClientBuilder {
    pub(crate) fn new<I>(urls: I) -> ClientBuilder
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        ClientBuilder {
            urls: urls.into_iter().map(Into::into).collect(),
            fallback_urls: Vec::new(),
            environment: None,
            application: None,
            token: Ok(Token::default()),
            staleness_max: None,
            policy: StalePolicy::default(),
            connect_deadline: CONNECT_DEADLINE_DEFAULT,
            connector: Arc::new(TcpConnector),
            clock: Arc::new(BootClock),
            seed: None,
            client_id: None,
            service: None,
            service_version: None,
            host: None,
            is_on_demand: false,
            has_live_review: true,
            language: "rust",
            cache_file: None,
            bootstrap: None,
            inherited: None,
            proxy: None,
            polling: Polling::default(),
            on_version: None,
            exposures: Exposures::default(),
            exposure_capacity: CAPACITY_DEFAULT,
            broken: None,
            #[cfg(feature = "tls")]
            root_certificates: Vec::new(),
        }
    }

    /// Reads the description from environment variables; see [`Client::from_env`].
    ///
    /// # Errors
    /// When `PENNON_URL` or `PENNON_ENV` is missing, or `PENNON_TOKEN_FILE` cannot be read.
    pub fn from_env() -> Result<ClientBuilder, Error> {
        ClientBuilder::from_variables(|name| std::env::var(name).ok())
    }

    fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Result<ClientBuilder, Error> {
        let set = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        let needed =
            |name: &str| set(name).ok_or_else(|| Error::settings(format!("{name} is not set")));
        let urls = needed("PENNON_URL")?;
        let environment = needed("PENNON_ENV")?;
        let builder = ClientBuilder::new(urls.split(',').map(str::trim));
        let mut builder = builder.environment(environment.trim());
        if let Some(urls) = set("PENNON_FALLBACK_URL") {
            builder = builder.fallback_urls(urls.split(','));
        }
        builder.proxy = set("PENNON_PROXY");
        builder.is_on_demand = set("PENNON_ON_DEMAND")
            .is_some_and(|value| matches!(&*value.trim().to_lowercase(), "1" | "true"));
        builder.has_live_review = !set("PENNON_LIVE_REVIEW")
            .is_some_and(|value| matches!(&*value.trim().to_lowercase(), "0" | "false"));
        if let Some(token) = set("PENNON_TOKEN") {
            builder = builder.token(token);
        } else if let Some(path) = set("PENNON_TOKEN_FILE") {
            let token = Token::from_file(Path::new(&path));
            builder.token = Ok(token.map_err(|error| error.during("PENNON_TOKEN_FILE"))?);
        }
        #[cfg(feature = "tls")]
        let builder = match set("PENNON_CA_FILE") {
            Some(path) => builder
                .ca_file(path)
                .map_err(|error| error.during("PENNON_CA_FILE"))?,
            None => builder,
        };
        Ok(builder)
    }

    /// Sets URLs that are used only while none of the others is fresh, such as the cluster's behind a relay's.
    pub fn fallback_urls<I>(mut self, urls: I) -> ClientBuilder
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        self.fallback_urls = urls.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the environment. There is no default.
    pub fn environment(mut self, environment: impl Into<String>) -> ClientBuilder {
        self.environment = Some(environment.into());
        self
    }

    /// Sets the application: only the flags that carry one of its tags are held, with what they use.
    /// Unless set it is the whole environment. A flag outside of it evaluates as one that is not
    /// there, and a cache file of another application is not read.
    pub fn application(mut self, application: impl Into<String>) -> ClientBuilder {
        self.application = Some(application.into());
        self
    }

    /// Sets the token, if the cluster wants one: the text, or the content of the file that has it.
    pub fn token(mut self, token: impl Into<String>) -> ClientBuilder {
        self.token = Token::from_text(&token.into());
        self
    }

    /// Reads the token from a file, instead of [`ClientBuilder::token`]. The client reads it again whenever a node
    /// rejects the token, so a token can be rotated without a restart. If the file cannot be read now, starting fails.
    pub fn token_file(mut self, path: impl AsRef<Path>) -> ClientBuilder {
        self.token = Token::from_file(path.as_ref());
        self
    }

    /// Asks for the token's latest text whenever a node rejects it. Call it after [`ClientBuilder::token`].
    #[doc(hidden)]
    pub fn renewed_token(mut self, renewed: RenewedToken) -> ClientBuilder {
        self.token = self.token.map(|token| token.renewed_by(renewed));
        self
    }

    /// Sets a staleness bound stricter than that of the environment. A looser one has no effect.
    ///
    /// It does not make heartbeats more frequent, so a bound below 4 seconds logs a warning.
    pub fn staleness_max(mut self, staleness_max: Duration) -> ClientBuilder {
        self.staleness_max = Some(staleness_max);
        self
    }

    /// Sets what to answer beyond the staleness bound; [`StalePolicy::ServeLastGood`] unless set.
    pub fn stale_policy(mut self, policy: StalePolicy) -> ClientBuilder {
        self.policy = policy;
        self
    }

    /// Sets how long [`ClientBuilder::connect`] waits for the first snapshot; 10 s unless set.
    pub fn connect_deadline(mut self, deadline: Duration) -> ClientBuilder {
        self.connect_deadline = deadline;
        self
    }

    /// Sets how connections are opened; over TCP unless set.
    pub fn connector(mut self, connector: impl Connector) -> ClientBuilder {
        self.connector = Arc::new(connector);
        self
    }

    /// Connects through an HTTP proxy, `http://[user:password@]host[:port]`; see [`ProxyConnector`].
    pub fn proxy(mut self, url: impl Into<String>) -> ClientBuilder {
        self.proxy = Some(url.into());
        self
    }

    /// Starts from the snapshot of a client of the same environment and application, typically the one that a
    /// forked process inherited. The snapshot is STALE until a node confirms it, and nothing older is accepted.
    pub fn inherit(mut self, client: &Client) -> ClientBuilder {
        self.inherited = client.held().map(|held| Restored {
            snapshot: held.snapshot.clone(),
            cluster_id: held.cluster_id.clone(),
            bound: held.environment_bound(),
            source: Source::Bootstrap,
            written: None,
        });
        self
    }

    /// Trusts the certificates in this PEM text, and those of other calls, for `https://` endpoints,
    /// in the place of those that the operating system trusts.
    #[cfg(feature = "tls")]
    pub fn root_certificate(self, pem: impl Into<Vec<u8>>) -> ClientBuilder {
        self.root_certificate_from(pem.into(), None)
    }

    /// As [`ClientBuilder::root_certificate`] with a file, which is read again after a failed handshake.
    ///
    /// # Errors
    /// The file cannot be read.
    #[cfg(feature = "tls")]
    pub fn ca_file(self, path: impl AsRef<Path>) -> Result<ClientBuilder, Error> {
        let path = path.as_ref();
        let pem = std::fs::read(path)
            .map_err(|e| Error::settings(format!("{path:?} cannot be read: {e}")))?;
        Ok(self.root_certificate_from(pem, Some(path)))
    }

    #[cfg(feature = "tls")]
    #[doc(hidden)]
    pub fn root_certificate_from(mut self, pem: Vec<u8>, file: Option<&Path>) -> ClientBuilder {
        self.root_certificates.push(Roots::new(pem, file));
        self
    }

    /// Sets the clock that ages are computed by; [`BootClock`] unless set.
    pub fn clock(mut self, clock: impl Clock) -> ClientBuilder {
        self.clock = Arc::new(clock);
        self
    }

    /// Makes pauses, the choice of endpoints, the client id and the ids of exposures repeatable, for
    /// simulations. No two clients of a cluster may share a seed: nodes would count their exposures once.
    pub fn seed(mut self, seed: u64) -> ClientBuilder {
        self.seed = Some(seed);
        self
    }

    /// Has the client break a promise, for runs that show that their checkers see it. There is none
    /// in a release build.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    pub fn broken(mut self, broken: Broken) -> ClientBuilder {
        self.broken = Some(broken);
        self
    }

    /// Sets the name by which nodes know this client and list it among those who have applied a
    /// version, or have not: 1 to 256 bytes. Unless set it is made of the host's name, the process id
    /// and some random digits. It need not be unique: nodes keep the receipts of each client apart.
    pub fn client_id(mut self, client_id: impl Into<String>) -> ClientBuilder {
        self.client_id = Some(client_id.into());
        self
    }

    /// Sets the service that evaluation counts are reported for. The default is `OTEL_SERVICE_NAME`, or else the name of
    /// the program.
    pub fn service(mut self, service: impl Into<String>) -> ClientBuilder {
        self.service = Some(service.into());
        self
    }

    /// Sets the version of this program, so that a change can wait until it is deployed. The default is `service.version` in
    /// `OTEL_RESOURCE_ATTRIBUTES`. Rules cannot test it.
    pub fn service_version(mut self, version: impl Into<String>) -> ClientBuilder {
        self.service_version = Some(version.into());
        self
    }

    /// Sets the attribute `$host`, and the host that nodes list this client with. The default is `PENNON_HOST`, or else the host name.
    pub fn host(mut self, host: impl Into<String>) -> ClientBuilder {
        self.host = Some(host.into());
        self
    }

    /// Marks a process that can be frozen or discarded without notice, such as a serverless function. Nodes do not wait
    /// for its receipts or warn when it disappears, and [`Client::flush`] also sends its evaluation counts.
    pub fn on_demand(mut self, is_on_demand: bool) -> ClientBuilder {
        self.is_on_demand = is_on_demand;
        self
    }

    /// Whether to evaluate proposed changes for live reviews, and report counts of their results. The default is `true`.
    pub fn live_review(mut self, takes_part: bool) -> ClientBuilder {
        self.has_live_review = takes_part;
        self
    }

    /// Sets the language in `User-Agent`, for a binding.
    #[doc(hidden)]
    pub fn language(mut self, language: &'static str) -> ClientBuilder {
        self.language = language;
        self
    }

    /// Keeps the state in a file, so that the client can start while no node can be reached. No file
    /// unless set.
    ///
    /// What is read from it is STALE until a node confirms or replaces it, whatever the time is, and
    /// nothing older than it is taken from any node. A change is written within about a second, off
    /// the evaluation path, and when the client is dropped while its runtime goes on. The file is
    /// replaced whole; beside it lie `<file>.lock` and, for a moment, `<file>.new`. It belongs to one
    /// client at a time; a second one reads it and does not write. A file that is damaged, or of
    /// another environment, is as good as none: [`Status::cache`](crate::Status) says so.
    pub fn cache_file(mut self, path: impl Into<PathBuf>) -> ClientBuilder {
        self.cache_file = Some(path.into());
        self
    }

    /// Sets whether to poll when streams do not get through, for example behind a proxy that holds
    /// them back; [`Polling::Auto`] unless set. Polls come at a third of the staleness bound, so a
    /// change takes that long to arrive. It sends receipts, but nodes cannot ask it for one.
    pub fn polling(mut self, polling: Polling) -> ClientBuilder {
        self.polling = polling;
        self
    }

    /// Calls this with every version as soon as flags are read from it, and before a node is told so. What it
    /// does is then part of what `--ack delivered` and receipts say: that a cache of pages is empty, for example.
    ///
    /// It runs on the client's own task, which takes in nothing meanwhile: whatever takes longer than a moment
    /// belongs behind [`Client::changes`]. Of versions that follow each other closely some may be left out.
    ///
    /// ```no_run
    /// # use pennon_client::Client;
    /// # async fn example(pages: std::sync::Arc<std::sync::Mutex<Vec<String>>>) -> Result<(), pennon_client::Error> {
    /// let builder = Client::builder(["http://127.0.0.1:7400"]).environment("production");
    /// let flags = builder.on_version(move |_| pages.lock().unwrap().clear()).connect().await?;
    /// # drop(flags);
    /// # Ok(())
    /// # }
    /// ```
    pub fn on_version(mut self, call: impl FnMut(Version) + Send + 'static) -> ClientBuilder {
        self.on_version = Some(Box::new(call));
        self
    }

    /// Sets which evaluations are recorded as exposures and sent to the nodes, where experiments are judged
    /// by them; [`Exposures::Automatic`] unless set. What is sent is the subject key, flag, variant,
    /// version and experiment. An experiment also sends the attribute that it buckets by, and those of its breakdowns.
    ///
    /// Recording never makes an evaluation wait. Exposures are sent within about two seconds, in batches,
    /// through any node, and counted once however often they have to be sent. See also
    /// [`ClientBuilder::exposure_capacity`].
    pub fn exposures(mut self, exposures: Exposures) -> ClientBuilder {
        self.exposures = exposures;
        self
    }

    /// Sets how many exposures and outcomes can wait for upload: 1 to 10,000,000, by default 250,000. Their text is
    /// limited to 128 bytes times the capacity, and to no less than 1 MiB. Memory is allocated only as needed.
    ///
    /// Events that do not fit are dropped, logged, counted in [`Status::exposures`](crate::Status) and
    /// reported by [`Client::flush`].
    pub fn exposure_capacity(mut self, capacity: usize) -> ClientBuilder {
        self.exposure_capacity = capacity;
        self
    }

    /// Gives a state to begin with, for the first start where no node can be reached: the body of
    /// `GET /v1/environments/{env}/snapshot`, or the content of a cache file, shipped with the
    /// application. It is read on the calling thread.
    ///
    /// It is used unless the disk cache has a newer version, and is STALE until a node replaces it.
    /// Its version counts as applied: nothing older is taken from any node.
    ///
    /// ```
    /// # use pennon_client::Client;
    /// let shipped = r#"{"environment":"staging","version":7,"digest":"00000000000000000000000000000000","states":[]}"#;
    /// let builder = Client::builder(["http://127.0.0.1:1"]).environment("production");
    /// let refusal = builder.bootstrap(shipped).start().unwrap_err();
    /// assert!(refusal.is_settings());
    /// assert!(refusal.to_string().contains("it is for environment staging, not production"));
    /// ```
    pub fn bootstrap(mut self, bytes: impl Into<Vec<u8>>) -> ClientBuilder {
        self.bootstrap = Some(bytes.into());
        self
    }

    /// Starts the client and waits for the first snapshot, be it from the disk cache: in that case
    /// only for a moment longer (at most a second) for a node. [`Client::fresh`] waits for a node.
    ///
    /// # Errors
    /// As [`ClientBuilder::start`]; or with what went wrong last, when no snapshot came in time.
    pub async fn connect(self) -> Result<Client, Error> {
        let deadline = self.connect_deadline;
        let client = self.start()?;
        connected(&client, deadline).await?;
        Ok(client)
    }

    /// Starts the client and returns at once. Until the first snapshot every evaluation gives the
    /// caller's default with the reason `NOT_READY`.
    ///
    /// # Errors
    /// `is_settings()` when the description is wrong, or when there is no tokio runtime.
    pub fn start(self) -> Result<Client, Error> {
        let driver = self.prepare()?;
        let runtime = Handle::try_current().map_err(|_| {
            Error::settings(
                "a client must be started inside a tokio runtime; without one, use \
                 connect_blocking",
            )
        })?;
        let shared = Arc::clone(&driver.shared);
        let (alive, gone) = oneshot::channel();
        let guard = TaskGuard(Arc::downgrade(&shared));
        runtime.spawn(driver.run(gone, guard));
        let task = Task::on_runtime(alive, Arc::clone(&shared.exposures));
        Ok(Client::new(shared, Some(Arc::new(task))))
    }

    /// As [`ClientBuilder::connect`], for programs without tokio: the client runs on its own thread.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect`].
    pub fn connect_blocking(self) -> Result<BlockingClient, Error> {
        let deadline = self.connect_deadline;
        let client = self.start_blocking()?;
        client.wait(async move |client| connected(&client, deadline).await)?;
        Ok(client)
    }

    /// As [`ClientBuilder::start`], for programs without tokio.
    ///
    /// # Errors
    /// `is_settings()` when the description is wrong, or no thread can be started.
    pub fn start_blocking(self) -> Result<BlockingClient, Error> {
        BlockingClient::start(self.prepare()?)
    }

    /// Returns the client and its background task, for a host that runs the task itself until `stop` completes.
    #[doc(hidden)]
    pub fn into_task(
        self,
        stop: oneshot::Receiver<()>,
    ) -> Result<(Client, impl Future<Output = ()> + Send), Error> {
        let driver = self.prepare()?;
        let shared = Arc::clone(&driver.shared);
        let guard = TaskGuard(Arc::downgrade(&shared));
        let client = Client::new(shared, None);
        Ok((client, driver.run(stop, guard)))
    }

    /// Validates the description, and makes the background task.
    fn prepare(mut self) -> Result<Driver, Error> {
        if let Some(url) = &self.proxy {
            self.connector = Arc::new(ProxyConnector::over(url, self.connector)?);
        }
        let endpoints = self.endpoints()?;
        let identity = settings::identity(self.environment.as_deref(), self.application.clone())?;
        let token = std::mem::replace(&mut self.token, Ok(Token::default()))?;
        check_capacity(self.exposure_capacity)?;
        let seed = self
            .seed
            .unwrap_or_else(|| rand::make_rng::<StdRng>().random());
        let client_id = self
            .client_id
            .clone()
            .unwrap_or_else(|| default_id(self.seed.is_none(), seed));
        settings::check_client_id(&client_id)?;
        let bootstrap = self.bootstrap.as_deref();
        let bootstrap = bootstrap.map(|bytes| cache::bootstrap_of(bytes, &identity));
        let bootstrap = bootstrap.transpose()?;
        let inherited = self.inherited.take();
        if let Some(found) = inherited.as_ref().map(|held| held.snapshot.environment())
            && *found != identity.environment
        {
            let why = format!("cannot inherit from a client of environment {found}");
            return Err(Error::settings(why));
        }
        let mut driver = self.driver(endpoints, identity, token, client_id, seed);
        driver.bootstrap = bootstrap;
        if let Some(inherited) = inherited {
            // At once, so that no evaluation falls between the two clients.
            driver.tell(Event::Restored(inherited));
        }
        Ok(driver)
    }

    fn endpoints(&self) -> Result<Arc<[Endpoint]>, Error> {
        let endpoints =
            Endpoint::parse_all(settings::with_fallbacks(&self.urls, &self.fallback_urls))?;
        #[cfg(feature = "tls")]
        if !self.root_certificates.is_empty() {
            let tls = Tls::trusting(self.root_certificates.clone())?;
            let trusting = endpoints.iter().map(|at| at.clone().trusting(&tls));
            return Ok(trusting.collect());
        }
        Ok(endpoints)
    }

    /// The service and the host.
    fn names(&self) -> [Option<String>; 2] {
        let name = |option: &Option<String>, variable, default: fn() -> Option<String>| {
            // A seeded client sends the same bytes on every host.
            let defaults = self
                .seed
                .is_none()
                .then(|| [std::env::var(variable).ok(), default()]);
            let mut names = option
                .clone()
                .into_iter()
                .chain(defaults.into_iter().flatten().flatten());
            names.find(|name| !name.trim().is_empty())
        };
        let service = name(&self.service, "OTEL_SERVICE_NAME", program_name);
        let host = name(&self.host, "PENNON_HOST", || Some(host_name()));
        [service, host]
    }

    fn resolved_service_version(&self) -> Option<String> {
        // A seeded client sends the same bytes on every host.
        let resource_attributes = match self.seed {
            Some(_) => None,
            None => std::env::var("OTEL_RESOURCE_ATTRIBUTES").ok(),
        };
        settings::service_version(
            self.service_version.as_deref(),
            resource_attributes.as_deref(),
        )
    }

    fn driver(
        self,
        endpoints: Arc<[Endpoint]>,
        identity: Identity,
        token: Token,
        client_id: String,
        seed: u64,
    ) -> Driver {
        let [service, host] = self.names();
        let origin = Origin::new(self.language, service.as_deref(), host.as_deref())
            .service_version(self.resolved_service_version().as_deref());
        let environment = identity.environment.clone();
        let name = environment.to_string();
        let application = identity.application.clone();
        let cache = self.cache_file.map(|path| Cache::new(path, identity));
        if self
            .staleness_max
            .is_some_and(|bound| bound < Duration::from_secs(4))
        {
            emit!(
                warn,
                "staleness_max is below 4 s, but nodes send a heartbeat only every 2 s, so results can turn \
                 stale on a healthy cluster; lower the environment's staleness bound instead"
            );
        }
        let mut session = Session::new(Settings {
            environment: environment.clone(),
            endpoints: endpoints.iter().map(ToString::to_string).collect(),
            staleness_max: self.staleness_max,
            polling: self.polling,
            broken: self.broken,
            seed,
        });
        session.prefer_first(self.urls.len());
        let destination = exposures::Destination {
            endpoints: Arc::clone(&endpoints),
            connector: Arc::clone(&self.connector),
            environment: name,
            token: token.header().cloned(),
        };
        let exposures = exposures::Sender::new(
            self.exposures,
            self.exposure_capacity,
            destination,
            self.seed,
            Arc::clone(&self.clock),
        );
        if let Some(host) = &host {
            exposures.recorder().supply_host(host);
        }
        let first = Report {
            // The list is not empty, and the session chose from it.
            endpoint: endpoints[session.endpoint()].clone(),
            connected_since: None,
            held: None,
            freshness: None,
            polling: session.is_polling(),
            acknowledged: None,
            last_error: None,
            token_rejected: false,
            cache: cache.as_ref().map(|cache| cache.status().clone()),
            exposures: Arc::clone(exposures.recorder()),
            counters: Counters::default(),
        };
        let mut usage = Usage::new(
            origin
                .on_demand(self.is_on_demand)
                .live_review(self.has_live_review),
            Arc::clone(exposures.recorder()),
            Arc::clone(&endpoints),
            Arc::clone(&self.connector),
        );
        let offers = Offers::new(endpoints.len());
        let mut shared = Shared::new(self.clock, endpoints, self.policy, first);
        shared.count_flusher = self.is_on_demand.then(|| usage.flusher());
        Driver {
            session,
            shared: Arc::new(shared),
            connector: self.connector,
            environment,
            application,
            client_id,
            token,
            instance: Instance::new(seed),
            link: Link::Closed,
            offers,
            receipts: Receipts::default(),
            usage,
            freshness_log: Default::default(),
            on_version: self.on_version,
            cache,
            bootstrap: None,
            exposures,
            failing: Default::default(),
        }
    }
}

/// Waits for the first snapshot, and briefly for a node if it came from elsewhere.
async fn connected(client: &Client, deadline: Duration) -> Result<(), Error> {
    tokio::select! {
        biased;
        ready = client.ready(deadline) => ready?,
        Some(refusal) = client.refused() => return Err(refusal),
    }
    if client.status().source != Some(Source::Node) {
        client.settled(SETTLE_TIME_MAX.min(deadline)).await;
    }
    Ok(())
}

/// Names a client that was not given a name. A seeded one gets the same name on every host.
fn default_id(real: bool, seed: u64) -> String {
    if !real {
        return format!("rust-{seed:016x}");
    }
    // Truncated so that the id stays within its length limit.
    let host: String = host_name().chars().take(48).collect();
    format!("{host}-{}-{:08x}", std::process::id(), seed >> 32)
}

impl std::fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("urls", &self.urls)
            .field("environment", &self.environment)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(variables: &[(&str, &str)]) -> Result<ClientBuilder, Error> {
        ClientBuilder::from_variables(|name| {
            let found = variables.iter().find(|(have, _)| *have == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn on_demand_is_read_from_the_environment() {
        for (value, expected) in [("1", true), (" True", true), ("0", false), ("", false)] {
            let builder = from(&[
                ("PENNON_URL", "http://a:1"),
                ("PENNON_ENV", "prod"),
                ("PENNON_ON_DEMAND", value),
            ]);
            assert_eq!(builder.unwrap().is_on_demand, expected, "{value:?}");
        }
    }

    #[test]
    fn the_environment_variables_make_a_description() {
        let all = [
            ("PENNON_URL", "http://a:1, http://b:2"),
            ("PENNON_ENV", "prod"),
            ("PENNON_TOKEN", "t\n"),
        ];
        let builder = from(&all).unwrap();
        assert_eq!(builder.urls, ["http://a:1", "http://b:2"]);
        assert_eq!(builder.environment.as_deref(), Some("prod"));
        assert_eq!(builder.token.unwrap().header().unwrap(), "Bearer t");
        assert!(
            from(&all[1..])
                .unwrap_err()
                .to_string()
                .contains("PENNON_URL")
        );
        let blank = [("PENNON_URL", "http://a:1"), ("PENNON_ENV", " ")];
        assert!(from(&blank).unwrap_err().to_string().contains("PENNON_ENV"));
    }

    #[test]
    fn a_token_can_be_in_a_file_and_a_missing_file_is_said() {
        let with = |path: &str| {
            from(&[
                ("PENNON_URL", "http://a:1"),
                ("PENNON_ENV", "prod"),
                ("PENNON_TOKEN_FILE", path),
            ])
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "old\n").unwrap();
        let mut token = with(file.path().to_str().unwrap()).unwrap().token.unwrap();
        assert_eq!(token.header().unwrap(), "Bearer old");
        std::fs::write(&file, "new\n").unwrap();
        assert!(token.reload(Duration::ZERO));
        assert_eq!(token.header().unwrap(), "Bearer new");
        assert!(
            with("/nonexistent")
                .unwrap_err()
                .to_string()
                .contains("/nonexistent")
        );
    }

    #[cfg(feature = "tls")]
    #[test]
    fn whom_to_trust_can_be_in_a_file() {
        let with = |path: &str| {
            from(&[
                ("PENNON_URL", "https://a:1"),
                ("PENNON_ENV", "prod"),
                ("PENNON_CA_FILE", path),
            ])
        };
        let here = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/ca.pem");
        assert_eq!(with(here).unwrap().root_certificates.len(), 1);
        let missing = with("/nonexistent").unwrap_err().to_string();
        assert!(missing.contains("PENNON_CA_FILE"), "{missing}");
    }

    #[tokio::test]
    async fn a_wrong_description_is_refused_before_anything_is_sent() {
        let refusal = |builder: ClientBuilder| builder.start().unwrap_err();
        let good = || Client::builder(["http://127.0.0.1:1"]).environment("prod");
        for builder in [
            Client::builder(["http://127.0.0.1:1"]),
            Client::builder(Vec::<String>::new()).environment("prod"),
            good().environment("a b"),
            good().application("a b"),
            good().application(""),
            good().token("a\nb".to_owned()),
            good().token_file("/nonexistent"),
            good().exposure_capacity(0),
            good().exposure_capacity(usize::MAX),
            good().client_id(""),
            good().client_id("x".repeat(257)),
        ] {
            assert!(refusal(builder).is_settings());
        }
        assert!(good().start().is_ok());
    }

    #[test]
    fn clients_without_a_name_get_one_that_people_can_place() {
        let (one, other) = (default_id(true, 1 << 40), default_id(true, 2 << 40));
        assert!(one != other && one.contains(&format!("-{}-", std::process::id())));
        assert!(
            (1..=settings::CLIENT_ID_LEN_MAX).contains(&one.len()),
            "{one}"
        );
        assert_eq!(default_id(false, 7), default_id(false, 7));
    }

    #[test]
    fn a_client_outside_a_runtime_is_refused() {
        let builder = Client::builder(["http://127.0.0.1:1"]).environment("prod");
        assert!(
            builder
                .start()
                .unwrap_err()
                .to_string()
                .contains("tokio runtime")
        );
    }
}
