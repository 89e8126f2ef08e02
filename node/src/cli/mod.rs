//! The command line: one binary for the node, for a cluster on a laptop, and for people who look
//! at flags and change them.
//!
//! Here is the table of commands and nothing else. `serve` and `dev` run nodes; every other command
//! is a client of the HTTP surface, through `pennon-client`, and could be written by anybody. A
//! command returns a `Failure` instead of printing it, so that exit codes are chosen in one place.

mod commands;
mod github;
mod help;
mod logging;
#[cfg(test)]
mod reference;
mod short_help;

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use pennon_cli::commands::{
    audit, clients, cluster, delivery, doctor, edit, evaluate, events, explain, login, objects,
    pending, replay, repository, watch, write,
};
use pennon_cli::failure::{Exit, Failure};
use pennon_cli::remote::connection::ConnectionArgs;
use pennon_cli::remote::{hints, options, scope};
use pennon_raft_store::level::FEATURE_LEVEL;

use crate::cli::commands::{backup, completions, dev, init, recover, relay, schema, serve, tls};

/// How long threads that still work may take once everything else has ended.
const THREADS_GRACE: Duration = Duration::from_secs(2);

/// What `pennon --version` prints after the program's name.
static DESCRIPTION: LazyLock<String> = LazyLock::new(|| {
    let version = env!("CARGO_PKG_VERSION");
    match env!("PENNON_BUILD_COMMIT") {
        "" => format!("{version} (feature level {FEATURE_LEVEL})"),
        commit => format!("{version} (commit {commit}, feature level {FEATURE_LEVEL})"),
    }
});

#[derive(Debug, Parser)]
#[command(
    name = "pennon",
    version = DESCRIPTION.as_str(),
    about = "Feature flags and A/B tests with built-in Raft replication",
    arg_required_else_help = true,
    max_term_width = 100,
    after_help = "\
Examples:
  pennon dev                                     start three local nodes with sample flags
  pennon flag list --env production              list flags and their state
  pennon flag disable checkout.new-ui --env production --ack delivered
  pennon eval checkout.new-ui --env production --subject user-42 --attr country=DE
  pennon explain checkout.new-ui --env production --subject user-42
  pennon cluster status
  pennon doctor                                  diagnose problems
  pennon backup flags.backup                     save a backup
  pennon export -f flags                         export files for version control

Options that many commands share: pennon help gates, receipts or connections.

Exit codes: 0 ok, 1 failure, 2 usage, 3 not found, 4 version conflict, 5 no leader or unreachable,
6 denied, 7 check failed, 8 too stale, 9 outcome unknown, 124 timeout."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,

    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write the files of a secured cluster, in a folder for each machine
    Init(init::InitCommand),
    /// Run one node of a cluster
    Serve(Box<serve::ServeCommand>),
    /// Serve the clients of a region or a host from a copy of the flags
    Relay(Box<relay::RelayCommand>),
    /// Run a local development cluster with sample flags
    Dev(dev::DevCommand),
    #[command(flatten)]
    Object(objects::args::ObjectCommand),
    /// Edit the targeting rules of a flag
    #[command(subcommand)]
    Rule(edit::rule::RuleCommand),
    /// Undo one change, keeping later ones
    Undo(edit::UndoCommand),
    /// Roll out a flag in timed steps, with automatic rollback
    #[command(subcommand)]
    Rollout(pending::RolloutCommand),
    /// Sign in through the identity provider
    Login(login::LoginCommand),
    /// End the sign-in
    Logout,
    /// Show your name and roles
    Whoami,
    /// List connected clients with their version and lag
    Clients(clients::ClientsCommand),
    /// Create TLS certificates
    #[command(subcommand)]
    Tls(tls::TlsCommand),
    /// Apply a change set atomically
    Change(write::ChangeCommand),
    /// Export the configuration to files for version control
    Export(repository::ExportCommand),
    /// Merge the edits in local files into the cluster, all or nothing
    Sync(repository::SyncCommand),
    /// Compare local files with the cluster
    Diff(repository::CompareCommand),
    /// Apply local files to the cluster
    Apply(repository::ApplyCommand),
    /// Import flags from LaunchDarkly, Unleash or flagd without reassigning subjects
    Import(repository::import::ImportCommand),
    /// Compare a log of another vendor's evaluations with Pennon's results
    Replay(replay::ReplayCommand),
    /// Show the audit log
    Audit(audit::AuditCommand),
    /// Export and import exposures and outcomes
    #[command(subcommand)]
    Events(events::EventsCommand),
    /// Evaluate a flag for a subject
    Eval(evaluate::EvalCommand),
    /// Evaluate a flag for a subject and show each step
    Explain(explain::ExplainCommand),
    /// Show which clients have received the last change to an environment or flag
    Status(delivery::StatusCommand),
    /// Stream changes in an environment
    Watch(watch::WatchCommand),
    /// Show cluster health and manage members
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Diagnose problems with nodes, the network, tokens and clients
    Doctor(doctor::DoctorCommand),
    /// Back up the configuration and its history, or verify a backup
    Backup(backup::BackupCommand),
    /// Restore a backup into a running cluster
    Restore(backup::RestoreCommand),
    /// Create a new cluster from a backup or a surviving node's data
    Recover(recover::RecoverCommand),
    /// Print the JSON Schema of a configuration file
    Schema(schema::SchemaCommand),
    /// Print a shell completion script
    Completions(completions::CompletionsCommand),
}

/// The table of commands, with its help.
fn command() -> clap::Command {
    hide_unused_options(help::grouped(help::with_examples(Cli::command())))
}

/// Leaves the options of a connection out of the help of the commands that have none.
fn hide_unused_options(command: clap::Command) -> clap::Command {
    let global = command
        .get_arguments()
        .filter(|argument| argument.is_global_set());
    let hidden: Vec<Arg> = global.map(|argument| argument.clone().hide(true)).collect();
    let without = |command: clap::Command| command.args(hidden.clone());
    let but = |shown: &[&str], command: clap::Command| {
        let is_shown = |argument: &&Arg| shown.contains(&argument.get_id().as_str());
        command.args(hidden.iter().filter(|one| !is_shown(one)).cloned())
    };
    let but_output = |command| but(&["output"], command);
    command
        .mut_subcommand("serve", without)
        .mut_subcommand("relay", |command| {
            but(&["url", "token_file", "ca_file"], command)
        })
        .mut_subcommand("dev", without)
        .mut_subcommand("completions", without)
        .mut_subcommand("recover", |command| {
            but(&["output", "url", "ca_file"], command)
        })
        .mut_subcommand("init", but_output)
        .mut_subcommand("schema", but_output)
        .mut_subcommand("tls", |command| {
            command.mut_subcommand("create", but_output)
        })
}

/// Global options are parsed for every command, but `dev` connects to nothing: `--token` would not protect it, and
/// `--url` would not move it. Their environment variables are meant for other commands, and `--output` formats errors.
fn warn_of_client_options_of_dev(matches: &ArgMatches, cli: &Cli) {
    let Some(dev) = matches.subcommand_matches("dev") else {
        return;
    };
    for option in Cli::command().get_arguments() {
        let id = option.get_id().as_str();
        if id != "output" && dev.value_source(id) == Some(ValueSource::CommandLine) {
            let name = option.get_long().unwrap_or(id);
            let why = "it applies to commands that connect to a cluster";
            let text = format!("warning: pennon dev ignores --{name}: {why}");
            cli.connection.terminal().note(text);
        }
    }
}

/// Ends a process whose arguments run no command. If its output cannot be printed, nobody is left to tell.
fn print_help_or_error(error: &clap::Error) -> ExitCode {
    let words = std::env::args_os().skip(1);
    let words = Vec::from_iter(words.map(|word| word.to_string_lossy().into_owned()));
    let has = |wanted: &str| words.iter().any(|word| word == wanted);
    if let [help, name] = &words[..]
        && help == "help"
        && let Some(topic) = short_help::topic(command(), name)
    {
        let _ = write!(std::io::stdout(), "{topic}");
        return ExitCode::SUCCESS;
    }
    let _ = match error.kind() {
        ErrorKind::DisplayHelp if has("-h") => {
            write!(std::io::stdout(), "{}", short_help::of(command(), &words))
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            write!(std::io::stderr(), "{}", short_help::of(command(), &words))
        }
        _ => error.print(),
    };
    if error.use_stderr() && has("--supervised") {
        return ExitCode::from(Exit::Permanent as u8);
    }
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(Exit::Usage as u8))
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    // Adding the examples takes longer than parsing, and only the help needs them.
    let parsed = hide_unused_options(Cli::command())
        .try_get_matches()
        .or_else(|_| command().try_get_matches())
        .and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (cli, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return print_help_or_error(&error),
    };
    let terminal = cli.connection.terminal();
    warn_of_client_options_of_dev(&matches, &cli);
    scope::of_command(&terminal, &matches);
    match catch_unwind(AssertUnwindSafe(|| run(cli, &matches))) {
        Ok(Ok(())) => {
            logging::finish(|| ());
            ExitCode::SUCCESS
        }
        Ok(Err(failure)) => {
            let code = failure.code();
            logging::finish(move || terminal.failure(&failure));
            ExitCode::from(code)
        }
        Err(panic) => {
            logging::finish(|| ());
            resume_unwind(panic)
        }
    }
}

/// The values of any command's `--project`, unless the command writes files without a cluster.
fn projects(matches: &ArgMatches) -> Vec<String> {
    match (
        matches.subcommand(),
        matches.try_get_many::<String>("project"),
    ) {
        (Some((_, inner)), _) => projects(inner),
        (None, Ok(Some(names))) if !matches!(matches.try_contains_id("out"), Ok(true)) => {
            names.filter(|name| !name.is_empty()).cloned().collect()
        }
        _ => Vec::new(),
    }
}

fn run(mut cli: Cli, matches: &ArgMatches) -> Result<(), Failure> {
    let is_node = matches!(
        cli.command,
        Command::Serve(_) | Command::Relay(_) | Command::Dev(_)
    );
    let mut runtime = match is_node {
        true => tokio::runtime::Builder::new_multi_thread(),
        false => tokio::runtime::Builder::new_current_thread(),
    };
    if is_node {
        runtime.worker_threads(workers());
    }
    let runtime = runtime
        .enable_all()
        .build()
        .map_err(|why| Failure::other(format!("cannot start the async runtime: {why}")))?;
    if let Some(audience) = cli.connection.needed_audience().filter(|_| !is_node) {
        let terminal = cli.connection.terminal();
        cli.connection.job_token = Some(github::job_token(audience, terminal));
    }
    // The others connect to nothing, or say themselves what there is to wait for.
    let waits = !matches!(
        cli.command,
        Command::Serve(_)
            | Command::Relay(_)
            | Command::Dev(_)
            | Command::Init(_)
            | Command::Tls(_)
            | Command::Recover(_)
            | Command::Schema(_)
            | Command::Completions(_)
            | Command::Watch(_)
            | Command::Login(_)
            | Command::Clients(_)
            | Command::Cluster(_)
            | Command::Doctor(_)
    );
    let context = waits.then(|| cli.connection.context().ok()).flatten();
    let connection = cli.connection.clone();
    let result = runtime.block_on(async {
        if !is_node {
            connection.wait_for_node().await?;
        }
        // With `-o json`, stderr is for the problem document.
        if let Some(context) = context.as_ref().filter(|one| one.terminal.is_table()) {
            for project in &projects(matches) {
                let _ = hints::check_project(context, project).await;
            }
        }
        let mut running = pin!(dispatch(cli));
        tokio::select! {
            biased;
            result = &mut running => return result,
            () = hints::why_it_takes_long(context) => {}
        }
        running.await
    });
    let result = result.map_err(|failure| match connection.context() {
        Ok(context) if context.terminal.is_table() && !is_node => runtime.block_on(
            options::explained(&context, &Cli::command(), matches, failure),
        ),
        _ => failure,
    });
    if result.is_ok() {
        connection.tell_staleness();
    }
    runtime.shutdown_timeout(THREADS_GRACE);
    result
}

/// Half of the cores. The log and the history have threads of their own, and what travels between two
/// workers costs a wake-up each time: with two workers on two cores a linearizable read took half as
/// long again as with one.
fn workers() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.div_ceil(2)
}

async fn dispatch(cli: Cli) -> Result<(), Failure> {
    let connection = &cli.connection;
    let context = || connection.context();
    match cli.command {
        Command::Serve(command) => serve::run(*command).await,
        Command::Relay(command) => relay::run(*command, connection).await,
        Command::Dev(command) => dev::run(command, connection.terminal()).await,
        Command::Object(command) => objects::run(command, context()?).await,
        Command::Init(command) => command.run(connection.terminal()),
        Command::Tls(command) => tls::run(command, connection.terminal()),
        Command::Change(command) => write::change(command, context()?).await,
        Command::Export(command) => repository::export(command, context()?).await,
        Command::Diff(command) => repository::compare(command, context()?).await,
        Command::Sync(command) => repository::sync(command, context()?).await,
        Command::Apply(command) => repository::apply(command, context()?).await,
        Command::Import(command) => command.run(&context()?).await,
        Command::Replay(command) => command.run(&context()?).await,
        Command::Rule(command) => command.run(&context()?).await,
        Command::Undo(command) => command.run(&context()?).await,
        Command::Rollout(command) => command.run(&context()?).await,
        Command::Login(command) => command.run(&context()?).await,
        Command::Logout => login::logout(&context()?).await,
        Command::Whoami => login::whoami(&context()?).await,
        Command::Clients(command) => command.run(&context()?).await,
        Command::Audit(command) => command.run(context()?).await,
        Command::Events(command) => command.run(&context()?).await,
        Command::Eval(command) => evaluate::run(command, context()?).await,
        Command::Explain(command) => explain::run(command, context()?).await,
        Command::Status(command) => delivery::status(command, context()?).await,
        Command::Watch(command) => watch::run(command, context()?).await,
        Command::Cluster(command) => cluster::run(command, context()?).await,
        Command::Doctor(command) => doctor::run(command, context()?).await,
        Command::Backup(command) => backup::backup(command, context()?).await,
        Command::Restore(command) => backup::restore(command, context()?).await,
        Command::Recover(command) => command.run(connection).await,
        Command::Schema(command) => command.run(&connection.terminal()),
        Command::Completions(args) => args.run(command(), &connection.terminal()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_commands_is_sound() {
        command().debug_assert();
    }

    #[test]
    fn a_node_shows_no_options_of_a_connection_and_a_client_does() {
        let help = |name: &str| {
            let refused = command()
                .try_get_matches_from(["pennon", name, "--help"])
                .unwrap_err();
            refused.to_string()
        };
        assert!(!help("serve").contains("--token") && !help("dev").contains("--url"));
        assert!(help("eval").contains("--url") && help("serve").contains("--peer-listen"));
    }

    #[test]
    fn options_of_the_connection_may_stand_anywhere() {
        for line in [
            "pennon --url a:1,b:2 flag get x -o json",
            "pennon flag get x --url a:1,b:2 -o json",
        ] {
            let cli = Cli::try_parse_from(line.split(' ')).unwrap();
            assert_eq!(
                cli.connection.context().unwrap().urls,
                ["http://a:1", "http://b:2"]
            );
        }
    }
}
