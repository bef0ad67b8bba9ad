//! Provides the [`macro@resource`] attribute, which turns a struct and its methods into a replicated Atomix
//! resource.
//!
//! You don't need to depend on this crate directly. Import the attribute from `atomix::resource::prelude` or
//! `atomix_resource::prelude`.

// The `arguments` and `method` modules parse the input into a `Definition`, from which `generate` and
// `within` generate the code.

#![forbid(unsafe_code)]

mod arguments;
mod definition;
mod dependency;
mod generate;
mod list;
mod method;
#[cfg(test)]
mod tests;
mod within;

use proc_macro::TokenStream;

use crate::definition::Definition;

/// Turns a type into a custom resource: a state machine that the servers replicate and that clients call
/// through a typed handle.
///
/// Put this attribute on an `impl` block of your state type, and mark the methods that clients can call with
/// `#[command(N)]` or `#[query(N)]`. The attribute implements the `Resource` trait for your type, and
/// generates a handle type with one method for each of those operations. Methods without a marker remain
/// ordinary methods.
///
/// For a tutorial, see `docs/guide/writing-a-resource.md`.
///
/// # Requirements
///
/// - The state must be `Clone + Serialize + DeserializeOwned + Send + Sync + 'static`.
/// - Arguments and return values must be owned types that implement `Serialize` and `Deserialize`. If you
///   expect an argument's type to evolve, declare it as `Opaque<T>`, which the servers store without
///   decoding.
/// - A marked method can't be `async`, `unsafe` or generic. An operation that needs the context takes it as
///   the first parameter after `self`.
/// - Write a `Result` with both of its type parameters. If you return an alias with another name, the servers
///   still roll back an `Err`, but the client gets it inside `Ok`.
/// - The `kind` can't be `map` or `lock`, because stored data uses those names for built-in types.
///
/// Your methods must be deterministic. To have Clippy catch the most common mistakes, put
/// `#![deny(clippy::disallowed_types)]` at the top of the file that defines your state, and add this to
/// `clippy.toml`:
///
/// ```toml
/// disallowed-types = [
///   "std::collections::HashMap",
///   "std::collections::HashSet",
///   "std::fs::File",
///   "std::time::Instant",
///   "std::time::SystemTime",
/// ]
/// ```
///
/// # Arguments
///
/// | Argument | Meaning |
/// |---|---|
/// | `kind = "theatre/hall"` | The name of the resource type. It must be unique in the cluster and can't start with `std/`. You must never change it. |
/// | `handle = DistributedHall` | The name of the handle type to generate. The type is `pub` unless you put another visibility, such as `pub(crate)`, before the name. |
/// | `event = Expired` | The type of the events that the resource publishes. Leave this out if there are none. |
/// | `revision = 2` | The code revision, which is 1 by default. Increase it when you put a change behind `cx.revision()`, or when you fix the cause of a panic. |
/// | `right = Own` | The permission that a client needs to create the resource and to send it commands. The default is `Write`. |
/// | `readers = [3, 4]`, `frees = [5]` | Another way to set the `for_readers` and `frees` flags on the commands with these numbers. |
///
/// # Method markers
///
/// | Marker | When the method is called |
/// |---|---|
/// | `#[command(1)]` | On every server, when a client sends this command. A command may change the state. If it returns `Err`, the servers roll back everything that it did. |
/// | `#[query(2)]` | On one server, when a client sends this query. A query only reads the state. |
/// | `#[timer_fired]` | When one of the resource's timers fires. |
/// | `#[session_ended]` | When a session that had the resource open closes or expires. |
/// | `#[cluster_restored]` | Once, when a new cluster is created from a backup that contains the resource. |
/// | `#[participants]` | On the leader, when an operator asks which sessions hold, wait for or watch the resource. |
/// | `#[held_tokens]` | When a fenced command carries a token from this resource. Use it if your resource is a lock that can have several holders at a time. |
/// | `#[create]` | When the resource is created. Without such a method, the state must implement `Default`. |
///
/// The number identifies the operation in the log. Commands and queries share one sequence of numbers, which
/// must start at 1 and have no gaps.
///
/// # Command flags
///
/// Flags follow the number of a command, as in `#[command(1, repeatable)]`.
///
/// | Flag | Meaning |
/// |---|---|
/// | `repeatable` | The command may appear several times in one transaction. |
/// | `checks_first` | You promise that the command has changed nothing when it returns `Err`, so the servers skip the rollback, which would clone the state. |
/// | `for_readers` | The command requires only read permission. Use this for a command that starts a watch, for example. |
/// | `frees` | The command only removes data or releases something, so the cluster accepts it even when the quota is exceeded or the disks are full. |
///
/// You can add `checks_first` to a deployed command, or remove it, only if the command changes nothing,
/// publishes nothing and sets no timer before it returns `Err`, in every revision.
///
/// # Transactions
///
/// The generated handle implements `Within`. Call `handle.within(&transaction)` to add any of your operations
/// to a transaction.
///
/// A command becomes a write, and aborts the transaction if it returns `Err`. A query becomes a read, which
/// must come before your commands for the same resource. Each query also gets a condition, such as
/// `require_buyer(7, &None)` for `buyer`. Every server runs the queries again at the commit, so they must be
/// deterministic, and a panic in one then stops the resource. A query whose result depends on `cx.time()` or
/// `cx.index()` conflicts whenever that result has changed.
///
/// A transaction can contain only one command for each resource, apart from `repeatable` ones. All of its
/// commands see the same `cx.index()`, `cx.caller()` and `cx.grant_token()`, so a command that uses one of
/// those as a unique ID must not be `repeatable`.
///
/// # Acting as a lock
///
/// To let your resource fence writes to others, return
/// `FencingToken { lock: cx.resource(), token: cx.grant_token() }` from the command that grants it. Without a
/// `#[held_tokens]` method, the latest token always counts as held. You can't add that method once clients
/// use the tokens.
///
/// # Limits
///
/// - Arguments and configurations must fit in one command, and can be nested 64 levels deep. Otherwise, the
///   call fails without being sent.
/// - A response must fit in one frame, and can be nested 128 levels deep. Otherwise, the client gets an
///   error, even though a command has taken effect.
/// - One log entry can publish 3 MiB minus 64 KiB of events to one session. Beyond that, the client gets
///   `ResourceError::Lagged`.
/// - To roll calls back, a server keeps an earlier clone of the state and replays the calls since then. A
///   resource that is in use can therefore take twice as much memory, and may repeat its log messages.
///
/// # Configuration
///
/// If your `#[create]` method takes a configuration, the handle's `open` function takes that configuration as
/// its third argument. `Atomix::get` creates the resource with the configuration's `Default` value.
///
/// The configuration is ignored if the resource already exists. The method can return
/// `Result<Self, BadConfiguration>` to reject it, and a panic has the same effect.
///
/// If the configuration type doesn't implement `Default`, then `Atomix::get` can only open a resource that
/// already exists. To create the resource, pass `&configuration.into()` to `Atomix::open`.
#[proc_macro_attribute]
pub fn resource(arguments: TokenStream, block: TokenStream) -> TokenStream {
    let unchanged = block.clone();
    match Definition::parse(arguments.into(), block.into()).and_then(|definition| generate::all(&definition))
    {
        Ok(code) => code.into(),
        Err(errors) => {
            // Emit the original methods too, so that the compiler doesn't add errors about them being
            // missing.
            let mut code = definition::without_markers(unchanged.into());
            code.extend(errors.into_compile_error());
            code.into()
        }
    }
}
