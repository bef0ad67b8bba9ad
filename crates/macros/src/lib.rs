//! The attribute [`macro@resource`], which writes a replicated resource from the methods of its state.
//!
//! Programs use it as `atomix::resource::prelude::resource` or `atomix_resource::prelude::resource`.

// `arguments` and `method` parse the input into a `definition`, from which `generate` and `within` write the
// code.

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

/// Makes a replicated resource of a type. Put it on an `impl` block of the type.
///
/// | argument | meaning |
/// |---|---|
/// | `kind = "theatre/hall"` | name of the kind, unique in the cluster; it never changes |
/// | `handle = DistributedHall` | name of the client's type; a visibility such as `pub(crate)` may stand before it |
/// | `event = Expired` | type of the events; without it, there are none |
/// | `revision = 2` | revision of the code, 1 by default: raise it for a change behind `cx.revision()`, or when you have fixed the cause of a panic |
/// | `right = Own` | the right that creates the resource and sends its commands, `Write` by default |
/// | `readers = [3, 4]`, `frees = [5]` | the same as the flags `for_readers` and `frees` at these commands |
///
/// | method | called |
/// |---|---|
/// | `#[command(1)]` | on every server, for a call that may change the state |
/// | `#[command(1, repeatable)]` | the same; one transaction may have this command several times |
/// | `#[command(1, checks_first)]` | the same; it changes nothing if it returns an `Err`, so a transaction need not undo it |
/// | `#[command(1, for_readers)]` | the same; the command needs only the right to read, as one that begins a watch |
/// | `#[command(1, frees)]` | the same; the command only removes data or releases something, so it passes above the quota and on a full disk |
/// | `#[query(2)]` | on one server, for a call that only reads |
/// | `#[timer_fired]` | when a timer of this resource fires |
/// | `#[session_ended]` | when a session has ended that had the resource open |
/// | `#[cluster_restored]` | once, when a new cluster is formed from a backup with this state |
/// | `#[participants]` | on the leader, when an operator asks which sessions hold, wait for or watch the resource |
/// | `#[held_tokens]` | for a fenced command elsewhere, if this resource is a lock with several holders at once |
/// | `#[create]` | when the resource is created; without it, the type needs `Default` |
///
/// Commands and queries share one sequence of numbers, from 1 without gaps. All other methods stay what they
/// are.
///
/// The handle implements `Within`, so `handle.within(&transaction)` has the same methods as parts of a
/// transaction.
///
/// If `#[create]` takes a configuration, the handle's `open` takes it as its third argument. `Atomix::get`
/// creates the resource with the configuration's `Default`. If it has none, `Atomix::get` opens only a
/// resource that exists, and `Atomix::open` takes `&configuration.into()`.
///
/// The guide `docs/guide/writing-a-resource.md` explains the rest.
#[proc_macro_attribute]
pub fn resource(arguments: TokenStream, block: TokenStream) -> TokenStream {
    let unchanged = block.clone();
    match Definition::parse(arguments.into(), block.into()).and_then(|definition| generate::all(&definition))
    {
        Ok(code) => code.into(),
        Err(errors) => {
            // The methods stay, so that the compiler reports no further errors about their absence.
            let mut code = definition::without_markers(unchanged.into());
            code.extend(errors.into_compile_error());
            code.into()
        }
    }
}
