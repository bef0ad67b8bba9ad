//! Scans the source files to check that every public method of a handle has a row in the tables, or an
//! exemption with a reason.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::contract::{grants, tables};

/// Files and folders with handles, below `crates`.
const SOURCES: &[&str] = &[
    "collections/src",
    "coordination/src",
    "messaging/src",
    "variables/src",
    "atomix/src/atomix/connecting.rs",
    "atomix/src/atomix/families.rs",
    "atomix/src/atomix/resources.rs",
    "atomix/src/atomix/revoking.rs",
    "atomix/src/atomix/session.rs",
    "atomix/src/overview/mod.rs",
    "resource/src/client/value_watch.rs",
    "resource/src/client/permissions.rs",
    "resource/src/client/stream",
    "resource/src/client/transaction/deferred.rs",
    "resource/src/client/transaction/mod.rs",
];

/// The source file of the handle that `#[resource]` generates.
const GENERATOR: &str = "macros/src/generate.rs";

/// The reason why methods have no row, and the methods. `*` stands for any type or any method.
const EXEMPT: &[(&str, &str)] = &[
    (
        "only reads or sets a field, and calls neither the cluster nor the program",
        "*::path DistributedShelf::operations *::valid_for *::loss Unreadable::* LockGuard::token Leadership::epoch Taken::attempts \
         Taken::returned GroupMember::id GroupMember::status Request::message MapView::len MapView::is_empty Atomix::states \
         *::end MapView::mark_unchanged Request::is_abandoned StreamItem::value Atomix::retries Atomix::session_end \
         TakenTask::attempt TakenTask::span Attempt::id Attempt::number Attempt::is_last Attempt::key Attempt::tick Attempt::is_stopping \
         Attempt::is_undo Step::key Attempt::is_suspect Attempt::group Attempt::header Attempt::headers DistributedTaskQueue::note_outlived \
         Atomix::missing_right Atomix::granted_session_timeout",
    ),
    (
        "builds a plain value",
        "QueueSettings::* TaskOptions::* Failure::* Schedule::* Tasks::* Atomix::builder DistributedTaskQueue::worker \
         Worker::concurrency Worker::grace Worker::returning Worker::undo Worker::undoing DistributedTaskQueue::follow",
    ),
    (
        "builds or reads a local value of a task",
        "TaskStatus::* TaskHistory::* StepInfo::* StepRefusal::* Dropped::* Policy::* KeySeed::* Complete::new \
         Assignment::decode WorklogRecord::check",
    ),
    (
        "reports a `Failure` that has no effect to check, so the simulation of orders has it",
        "Attempt::step Attempt::sleep StepWithin::done TakenWithin::done_with",
    ),
    (
        "builds or reads a local value of shards or of a leader",
        "Layout::* ShardId::* Shard::id Shard::count Shard::contains Shard::token Shard::is_stopping ShardOwner::shard \
         ShardOwner::member ShardOwner::session ShardOwner::token ShardTable::owner_of ShardTable::owner \
         ShardTable::owners ShardTable::is_confirmed ShardMember::grace ShardMember::stop_timeout \
         ShardMember::join_command ShardMember::never_drop_handlers ShardMember::release \
         LeaderWithData::session LeaderWithData::epoch",
    ),
    (
        "builds or reads a local value of a rate limiter",
        "Rate::* Decision::* JointDecision::* RateLimitLayer::new DistributedRateLimiter::rate \
         DistributedRateLimiter::with_rate DistributedRateLimiter::with_call_id",
    ),
    (
        "builds or reads a local value of a journal",
        "Retention::* Position::entry JournalError::of_transaction DistributedJournal::existing_reader \
         Follower::position Reader::name Reader::with_limit",
    ),
    ("is a part of the row of `ShardMember::run_until`", "Shard::stopping Shard::lost"),
    ("is a part of each row of transactions", "Transaction::new *::within"),
    ("only sets a field, for a gateway", "Transaction::set_key"),
    (
        "needs the caller of a gateway, so the tests of gateways have it",
        "TaskQueueWithin::done_for_caller TaskQueueWithin::done_with_for_caller *::finish_step_for_caller \
         DistributedTaskQueue::begin_step_for_caller DistributedTaskQueue::progress_for_caller",
    ),
    ("only reads or converts the result of a commit", "Deferred::is_ready Deferred::and_then"),
    ("is a read for gateways, so the tests of the HTTP API have it", "DistributedTaskQueue::waited_ms"),
    (
        "is a write for gateways, so the tests of the HTTP API have it",
        "DistributedTaskQueue::note_caller_survived DistributedTaskQueue::submit_due",
    ),
    ("is a part of the row of `Worker::run_until`", "Attempt::stopping"),
    ("shares its loop with `Worker::run_until`", "Worker::run_taken_until"),
    ("only sends what `Worker::run_until` sends when it stops", "DistributedTaskQueue::note_stopping"),
    ("begins or ends the client, which each line does for each row", "Atomix::connect Atomix::close"),
    ("is what `Atomix::bus` calls", "DistributedMessageBus::find DistributedMessageBus::find_on"),
    ("is what `next` and `Stream` call", "*::poll_next"),
    ("reads or checks stored data for an export or an import", "*::exported QueueRecord::check"),
    ("works without a cluster", "Fence::*"),
    ("only wraps an open resource", "*::from_legacy"),
    (
        "is a part for authors of handles",
        "Span::* Scope::* Core::* Feed::* EventStream::* ValueWatch::start ValueWatch::later Handle::* \
         Resubscribing::new Resubscribing::convert",
    ),
];

/// Returns the public methods of all handles.
fn all_methods() -> BTreeSet<String> {
    let mut methods = BTreeSet::new();
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates");
    for source in SOURCES {
        collect(&crates.join(source), &mut methods);
    }
    methods.extend(generated_methods(
        &fs::read_to_string(crates.join(GENERATOR)).expect("the file is readable"),
    ));
    methods
}

#[test]
fn each_public_method_has_a_row() {
    let methods = all_methods();
    let rows =
        BTreeSet::from_iter(tables::all().into_iter().flat_map(|table| table.rows).map(|row| row.method));
    let exempt = Vec::from_iter(EXEMPT.iter().flat_map(|(_, methods)| methods.split_whitespace()));

    let has_row = |method: &&String| {
        rows.contains(method.as_str()) || exempt.iter().any(|pattern| matches(pattern, method))
    };
    let missing = Vec::from_iter(methods.iter().filter(|method| !has_row(method)));
    assert!(missing.is_empty(), "add a row to a table in `contract/tables` for each of {missing:#?}");

    // This also fails if the search overlooks methods. The operations of the shelf are in no source file.
    let is_stale = |pattern: &&str| {
        !pattern.starts_with("DistributedShelf") && !methods.iter().any(|method| matches(pattern, method))
    };
    let stale = Vec::from_iter(rows.into_iter().chain(exempt).filter(is_stale));
    assert!(stale.is_empty(), "the source files have none of {stale:#?}");
}

#[test]
fn each_method_that_runs_work_is_in_the_table_of_grants() {
    let mut missing = all_methods();
    missing.retain(|method| method.contains("::run") || method.ends_with("::work"));
    // A transaction holds no grant.
    missing.remove("Transaction::run");
    // This leaves stopping the work to `atomix tasks work`, whose own tests check that it does.
    missing.remove("Worker::run_taken_until");
    // These only change when a task is due.
    missing.retain(|method| !method.starts_with("DistributedTaskQueue::run_now"));
    for way in grants::ways() {
        missing.remove(way.name);
    }
    assert!(missing.is_empty(), "add a row to the table in `contract/grants.rs` for each of {missing:#?}");
}

fn matches(pattern: &str, method: &str) -> bool {
    pattern.split("::").zip(method.split("::")).all(|(wanted, part)| wanted == "*" || wanted == part)
}

fn collect(path: &Path, methods: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("the folder is readable") {
            collect(&entry.expect("the folder is readable").path(), methods);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        methods.extend(public_methods(&fs::read_to_string(path).expect("the file is readable")));
    }
}

/// Returns the public methods of a formatted source file, as `Type::method`.
fn public_methods(source: &str) -> Vec<String> {
    let mut methods = Vec::new();
    // The types of the last `impl`, and its indentation.
    let mut block: Option<(Vec<&str>, usize)> = None;
    let mut last_macro = "";
    // The examples in docs are raw strings, whose lines are not indented.
    let mut is_example = false;
    for line in source.lines() {
        if is_example || line.ends_with("r#\"") {
            is_example = !line.starts_with("\"#");
            continue;
        }
        let code = line.trim_start();
        let depth = line.len() - code.len();
        if let Some(name) = code.strip_prefix("macro_rules! ") {
            last_macro = word(name);
        } else if let Some(header) = code.strip_prefix("impl").filter(|header| header.starts_with([' ', '<']))
        {
            let types = match without_generics(header).trim_start() {
                // The macro implements the methods for each type that it is called with.
                name if name.starts_with('$') => source
                    .lines()
                    .filter_map(|line| line.strip_prefix(last_macro)?.strip_prefix("!("))
                    .map(word)
                    .collect(),
                name => vec![word(name)],
            };
            block = Some((types, depth));
        } else if code == "}" {
            block.take_if(|(_, opened)| *opened == depth);
        } else if let Some(name) =
            ["pub fn ", "pub async fn ", "pub const fn "].iter().find_map(|start| code.strip_prefix(start))
            && let Some((types, _)) = &block
        {
            methods.extend(types.iter().map(|owner| format!("{owner}::{}", word(name))));
        }
    }
    methods
}

/// Returns the methods that each generated handle has, as those of the shelf.
fn generated_methods(source: &str) -> impl Iterator<Item = String> {
    let names = source.lines().filter_map(|line| line.trim_start().strip_prefix("pub fn ")).map(word);
    names.filter(|name| !name.is_empty()).map(|name| format!("DistributedShelf::{name}"))
}

fn word(text: &str) -> &str {
    text.split(|character: char| !character.is_alphanumeric() && character != '_').next().unwrap_or_default()
}

/// Skips the `<..>` with which a text begins.
fn without_generics(text: &str) -> &str {
    let mut depth = 0;
    text.trim_start_matches(|character| {
        let is_inside = depth > 0 || character == '<';
        depth += i32::from(character == '<') - i32::from(character == '>');
        is_inside
    })
}

#[test]
fn the_search_finds_methods_in_each_form() {
    let source = r##"
impl<K: Into<Vec<u8>>> Map<K>
where
    K: Clone,
{
    #[doc = example!(r#"
loop {
}
"#)]
    pub async fn get(&self) {
    }
    pub(crate) fn hidden(&self) {}
}
pub fn free() {}
macro_rules! guard {
    ($guard:ident) => {
        impl $guard {
            pub fn lost(&self) {}
        }
    };
}
guard!(Permit);"##;
    assert_eq!(public_methods(source), ["Map::get", "Permit::lost"]);
}
