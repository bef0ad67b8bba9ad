//! The entry points, which parse the command line and run the selected command.

use std::cell::Cell;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use atomix::Storage;
use atomix::host::files::{SECRET_AS_PATH, looks_like_secret};
use atomix::resource::Registry;
use atomix_service::internal::variables::Reader;
use clap::error::ContextValue;
use clap::{ArgMatches, FromArgMatches};

use crate::args::{Command, command_line_for, move_after_command};
use crate::exit::{Exit, Failure, Result, denial, failure, print_failure};
use crate::operations::{backup, cert, doctor, log, member, permit, session, status, upgrade};
use crate::output::{stderr, warnings};
use crate::resources::{
    coordination, group, holders, list, management, map, queue, set, tasks, topic, txn, variable,
};
use crate::server::storages::Storages;
use crate::server::{config, dev, serve};
use crate::{cluster, job, signals};
use crate::{demo, etcd, manuals, transfer};

/// Runs the `atomix` command-line tool, with your custom resource types added to its servers.
///
/// Call this function from `main` to get a binary that has all the commands of `atomix`. `register` adds your
/// resource types to the registry. All servers of a cluster should have the same resource types. If the
/// `etcd` feature is enabled, the etcd key space is registered automatically.
///
/// ```no_run
/// # mod atomix_ledger { pub use atomix::resource::Registry; pub fn register(registry: Registry) -> Registry { registry } }
/// fn main() -> std::process::ExitCode {
///     atomix_cli::run(atomix_ledger::register)
/// }
/// ```
pub fn run(register: impl FnOnce(Registry) -> Registry) -> ExitCode {
    start(Box::new(register), Storages::Directories)
}

/// Runs the `atomix` command-line tool, with servers that use a custom storage backend instead of data
/// directories.
///
/// `open` is called with the path from `--data-dir`, and must open the storage at that path.
///
/// `atomix restore` and `atomix log` still expect ordinary data directories. If you need to restore into your
/// storage backend, use [`run_with`].
///
/// ```no_run
/// # fn open(path: &std::path::Path) -> Result<Box<dyn atomix::Storage>, atomix_cli::exit::Failure> { unimplemented!() }
/// fn main() -> std::process::ExitCode {
///     atomix_cli::run_over(open)
/// }
/// ```
pub fn run_over(open: impl FnOnce(&Path) -> Result<Box<dyn Storage>, Failure>) -> ExitCode {
    let open = Cell::new(Some(open));
    let once =
        |path: &Path| open.take().ok_or_else(|| failure!("the storage backend is already open"))?(path);
    start(Box::new(|registry| registry), Storages::OwnForServers(&once))
}

/// Runs the `atomix` command-line tool, with both custom resource types and a custom storage backend.
///
/// `register` works as it does for [`run`], and `open` as it does for [`run_over`]. In addition,
/// `atomix restore` reads from and writes to your storage backend. `atomix log` still expects ordinary data
/// directories.
///
/// ```no_run
/// # fn open(path: &std::path::Path) -> Result<Box<dyn atomix::Storage>, atomix_cli::exit::Failure> { unimplemented!() }
/// # fn register(registry: atomix::Registry) -> atomix::Registry { registry }
/// fn main() -> std::process::ExitCode {
///     atomix_cli::run_with(register, open)
/// }
/// ```
pub fn run_with(
    register: impl FnOnce(Registry) -> Registry,
    open: impl Fn(&Path) -> Result<Box<dyn Storage>, Failure>,
) -> ExitCode {
    start(Box::new(register), Storages::Own(&open))
}

/// Checks a command line without running it. The first element of `words` is the program name.
///
/// This function is used to check the commands in the Atomix manual.
///
/// # Errors
/// Returns the message that `atomix` would print if the arguments are invalid.
#[doc(hidden)]
pub fn check_arguments(words: &[String]) -> Result<(), String> {
    match parse(words.iter().map(OsString::from).collect()) {
        // Clap also reports `--help` and `--version` as errors, but they are valid arguments.
        Err(error) if error.use_stderr() => Err(error.to_string()),
        _ => Ok(()),
    }
}

fn parse(words: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let atomix = command_line_for(&words);
    let words = move_after_command(&atomix, words);
    atomix.try_get_matches_from(words)
}

/// A callback that adds an application's custom resource types to the registry.
type Register<'a> = Box<dyn FnOnce(Registry) -> Registry + 'a>;

/// Parses the command line and runs the command.
///
/// This function isn't generic, so that applications don't have to compile all the commands again.
fn start(register: Register<'_>, storages: Storages<'_>) -> ExitCode {
    signals::hold_back_hangup(true);
    let register = Box::new(|registry| register(etcd::register(registry)));
    let line = parse(std::env::args_os().collect()).unwrap_or_else(|error| refuse(&error));
    let command = Command::from_arg_matches(&line).unwrap_or_else(|error| refuse(&error));
    if !matches!(command, Command::Serve(_) | Command::Dev(_)) {
        signals::hold_back_hangup(false);
    }
    crate::exit::changes::expect_of(&command);
    denial::expect_of(&line);
    let mut runtime = match command {
        // A server uses a single-threaded runtime, because passing each write between threads on its way from
        // the socket to the log and back would cost more time than it saves.
        Command::Serve(_) | Command::Supervise { .. } => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return print_failure(&failure!("can't start threads: {error}")).into(),
    };
    let result = runtime.block_on(execute(command, &line, register, storages));
    // Don't wait for background tasks, which are no longer needed once the command has finished.
    runtime.shutdown_background();
    stderr::flush();
    result.map_or_else(|failure| print_failure(&denial::of_command(failure)).into(), ExitCode::from)
}

/// Prints clap's output, which is either help text or a usage error, and exits the process.
fn refuse(error: &clap::Error) -> ! {
    if error.use_stderr() && !stderr::is_writable() {
        std::process::exit(error.exit_code());
    }
    if let Some(flag) = flag_before_secret(error) {
        crate::exit::note(&format!("error: {flag} {SECRET_AS_PATH}"));
        std::process::exit(error.exit_code());
    }
    if error.kind() == clap::error::ErrorKind::MissingRequiredArgument {
        warnings::warn_of_variables(Reader::Client);
    }
    if !crate::output::text::is_plain(error) {
        crate::exit::note(error.to_string().trim_end());
        std::process::exit(error.exit_code());
    }
    error.exit()
}

/// Returns the last flag that takes a credential's path, if `error` would print what looks like a key after
/// it.
///
/// clap mistakes PEM text for an option because it starts with dashes, and an unquoted key with several lines
/// for additional arguments.
fn flag_before_secret(error: &clap::Error) -> Option<String> {
    let rejected = error.context().find_map(|(_, value)| match value {
        ContextValue::String(text) if looks_like_secret(Path::new(text)) => Some(text),
        _ => None,
    })?;
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let earlier = words.take_while(|word| !word.starts_with(rejected));
    let flags = earlier.filter_map(|word| Some(word.split('=').next()?.to_owned()));
    let takes_path = |flag: &String| ["-ca", "-cert", "-key", "-file"].iter().any(|end| flag.ends_with(end));
    flags.filter(|flag| flag.starts_with("--") && takes_path(flag)).last()
}

/// Runs a command and returns its exit code.
async fn execute(
    command: Command,
    line: &ArgMatches,
    register: Register<'_>,
    storages: Storages<'_>,
) -> Result<u8> {
    match command {
        Command::Demo => demo::run().await?,
        Command::Serve(args) => Box::pin(serve::run(config::load(&args, line)?, register, storages)).await?,
        Command::Dev(args) => dev::run(args, register).await?,
        Command::Config(args) => config::run(&args, line)?,
        Command::Etcd(args) => etcd::run(args).await?,
        Command::Permit(args) => permit::run(args).await?,
        Command::Cert(args) => cert::run(args)?,
        Command::Map(args) => map::run(args).await?,
        Command::Set(args) => set::run(args).await?,
        Command::Multimap(args) => set::run_multimap(args).await?,
        Command::Value(args) => variable::run_value(args).await?,
        Command::Long(args) => variable::run_long(args).await?,
        Command::Ids(args) => variable::run_ids(args).await?,
        Command::Txn(args) => return txn::run(args).await,
        Command::Queue(args) => queue::run(args).await?,
        Command::Tasks(args) => return tasks::run(args).await,
        Command::Lock(args) => return coordination::run_lock(args).await,
        Command::Election(args) => return coordination::run_election(args).await,
        Command::Shards(args) => return crate::resources::shards::run(args).await,
        Command::Group(args) => return group::run(args).await,
        Command::Semaphore(args) => return coordination::run_semaphore(args).await,
        Command::RateLimiter(args) => crate::resources::rate_limiter::run(args).await?,
        Command::Barrier(args) => coordination::run_barrier(args).await?,
        Command::Latch(args) => coordination::run_latch(args).await?,
        Command::Topic(args) => topic::run(args).await?,
        Command::Journal(args) => crate::resources::journal::run(args).await?,
        Command::Delete { at, force, recursive: false } => management::delete(&at, force).await?,
        Command::Delete { at, force, recursive: true } => management::delete_folder(&at, force).await?,
        Command::Export(args) => transfer::export::run(&args).await?,
        Command::Import(args) => transfer::import::run(&args).await?,
        Command::Revoke(args) => crate::resources::revocation::revoke(&args).await?,
        Command::Resume(at) => management::resume(&at).await?,
        Command::Exists(at) => management::exists(&at).await?,
        Command::List(args) => list::run(&args).await?,
        Command::Holders(args) => holders::run(&args).await?,
        Command::Session(args) => session::run(args).await?,
        Command::Log(args) => return log::run(&args),
        Command::Backup(args) => backup::run(&args, register).await?,
        Command::Restore { source, data_dir, keep_ttls } => {
            config::check_data_dir_flag(&data_dir)?;
            backup::restore(&source, &data_dir, keep_ttls, register, storages)?;
        }
        Command::Status(args) => status::run(&args).await?,
        Command::Doctor(args) => return doctor::run(&args).await,
        Command::Member(args) => member::run(args).await?,
        Command::Upgrade(args) => upgrade::run(args).await?,
        Command::Completions { shell } => manuals::completions(shell),
        Command::Man { directory } => manuals::man_pages(&directory)?,
        Command::DemoHolder(args) => demo::holder::run(args).await?,
        Command::DemoMember(args) => demo::member::run(args).await?,
        Command::Supervise { command } => return job::supervisor::run(&command).await,
        Command::Guard { place } => cluster::guard(&place).await?,
    }
    Ok(Exit::Ok as u8)
}
