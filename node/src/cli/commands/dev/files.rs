//! `pennon dev -f`: one node that serves a directory of exported files, and follows their edits.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pennon_cli::commands::repository::{Mirror, SaveTimes};
use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::shown;
use pennon_cli::remote::connection::CliContext;
use pennon_cluster::net::{BoxFuture, BoxedIo, Listen};
use pennon_editing::present::words::some_of;
use pennon_raft_store::command::{Expected, Kind, ObjectId, Origin, Outcome};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_server::core::Core;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cli::commands::serve;

/// In the data directory: which files were loaded.
const RECORD: &str = "files.json";
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// An editor or a checkout may take several steps.
const SETTLE_PAUSE: Duration = Duration::from_millis(50);
const NAMED_MAX: usize = 20;

pub(super) struct ServedFiles {
    root: PathBuf,
    mirror: Mirror,
    /// Where the node takes the files, before it answers anybody else.
    pub(super) own_url: String,
    own_listener: Option<TcpListener>,
    is_loaded: watch::Sender<bool>,
}

impl ServedFiles {
    /// Refuses the data of another kind of dev cluster, whose flags the files would overwrite.
    pub(super) async fn open(root: &Path, data: &Path) -> Result<Self, Failure> {
        let record = data.join(RECORD);
        if data.join(super::MADE).exists() && !record.exists() {
            let text = format!(
                "{} has a cluster that was not loaded from files",
                data.display()
            );
            return Err(Failure::usage(text).hint("Use another --data directory."));
        }
        let unusable = |why| {
            Failure::other(format!(
                "cannot use the data directory {}: {why}",
                data.display()
            ))
        };
        pennon_raft_store::disk::create_private_dir(data).map_err(unusable)?;
        let listener =
            serve::listen("--listen", "127.0.0.1:0", serve::Protection::default()).await?;
        Ok(Self {
            root: root.into(),
            mirror: Mirror::open(root, record)?,
            own_url: format!("http://{}", serve::address(&listener)),
            own_listener: Some(listener),
            is_loaded: watch::Sender::new(false),
        })
    }

    /// Has the callers at the node's port wait until the files are loaded.
    pub(super) fn gate(&mut self, public: TcpListener) -> Box<dyn Listen> {
        match self.own_listener.take() {
            Some(own) => Box::new(GatedListener {
                public,
                own,
                is_loaded: self.is_loaded.subscribe(),
            }),
            None => Box::new(public),
        }
    }

    /// Valid files are always served, if necessary without the overrides of an earlier run.
    async fn load_first(
        &mut self,
        context: &CliContext,
        core: &Core,
        times: &SaveTimes,
    ) -> Result<(), Failure> {
        revoke_tokens(context, core).await?;
        if let Err(failure) = self.mirror.load(context, times, false).await {
            self.mirror.load(context, times, true).await?;
            let why = failure.text_as(
                "the files do not fit the overrides of the last run, so those were dropped",
            );
            context.terminal.note(why);
        }
        let overrides = self.mirror.overrides(context).await?;
        if !overrides.is_empty() {
            let text = format!(
                "overridden, until you save or create the file: {}",
                names(&overrides)
            );
            context.terminal.note(text);
        }
        Ok(())
    }

    /// Returns only if the first load fails.
    pub(super) async fn serve(&mut self, context: &CliContext, core: &Core) -> Result<(), Failure> {
        let terminal = &context.terminal;
        let mut tried = self.mirror.save_times();
        self.load_first(context, core, &tried).await?;
        self.is_loaded.send_replace(true);
        let url = context.urls.join(",");
        terminal.line(format!(
            "serving {} at {url}\nconsole: {url}/console/",
            self.root.display()
        ))?;
        let mut named = BTreeSet::new();
        loop {
            sleep(POLL_PAUSE).await;
            let refusing = core.refusing_clients();
            for client in refusing.difference(&named) {
                terminal.note(shown(&format!(
                    "warning: client {client} refuses this node, because it has a higher \
                     version from another cluster. \
                     Restart it without its cache file and bootstrap data."
                )));
            }
            named = refusing;
            let times = self.mirror.save_times();
            if times == tried {
                continue;
            }
            sleep(SETTLE_PAUSE).await;
            if times != self.mirror.save_times() {
                continue;
            }
            revoke_tokens(context, core).await?;
            terminal.note(match self.mirror.load(context, &times, false).await {
                Ok(changed) if changed.is_empty() => "loaded: nothing changed".into(),
                Ok(changed) => format!("loaded: {}", names(&changed)),
                Err(failure) => failure.hint("The last good state is still served.").text(),
            });
            tried = times;
        }
    }
}

fn names(objects: &[ObjectId]) -> String {
    shown(&some_of(
        &Vec::from_iter(objects.iter().map(ToString::to_string)),
        NAMED_MAX,
    ))
}

/// The first token turns authentication on, and the files could then no longer be loaded.
async fn revoke_tokens(context: &CliContext, core: &Core) -> Result<(), Failure> {
    let view = core.view();
    let tokens = view.objects(Kind::Token, None, None);
    let writes =
        tokens.map(|(id, _)| RequestedWrite::new(id.clone(), Operation::Delete, Expected::Any));
    let request = Request::new(writes.collect(), Origin::new("pennon dev", None));
    if request.writes.is_empty() {
        return Ok(());
    }
    match core.submit(request, context.timeout).await {
        Ok(Outcome::Written { version, .. }) => {
            // The next request must find them gone. If the node has stopped, that request says so.
            let _ = core
                .views()
                .wait_for(|view| view.version() >= version)
                .await;
            context
                .terminal
                .note("removed the tokens: a node that serves files has no authentication");
            Ok(())
        }
        other => Err(Failure::other(format!(
            "cannot turn authentication off: {other:?}"
        ))),
    }
}

struct GatedListener {
    public: TcpListener,
    own: TcpListener,
    is_loaded: watch::Receiver<bool>,
}

impl Listen for GatedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, String)>> {
        Box::pin(async {
            let public = async {
                self.is_loaded
                    .wait_for(|is_loaded| *is_loaded)
                    .await
                    .map_err(io::Error::other)?;
                Listen::accept(&mut self.public).await
            };
            tokio::select! {
                accepted = Listen::accept(&mut self.own) => accepted,
                accepted = public => accepted,
            }
        })
    }

    fn address(&self) -> String {
        self.public.address()
    }
}
