//! Blocking calls for applications that don't use async code.

use std::future::pending;
use std::io;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};
use std::thread;

use atomix_resource::ResourceError;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::coop;

/// An extension trait for calling Atomix from synchronous code.
///
/// Write `.join()` wherever you would otherwise write `.await`. This works for every Atomix call whose error
/// type can contain a [`ResourceError`]. Futures that can't fail have
/// [their own `join` method](atomix_resource::Joinable).
///
/// If you connect a client with `join`, dropping the client or one of its guards blocks briefly until the
/// release has been sent. This ensures that your locks are released when `main` returns. If sending takes
/// more than 500 ms, the drop returns, and the locks are released when the session expires.
///
/// ```no_run
/// use atomix::{Atomix, Join};
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let atomix = Atomix::connect(["127.0.0.1:8701"]).join()?;
///     let guard = atomix.lock("/jobs/nightly").join()?.lock().join()?;
///     // Do the work that only one client may do at a time.
///     guard.unlock().join()?;
///     Ok(())
/// }
/// ```
pub trait Join<T, E>: Future<Output = Result<T, E>> + Sized {
    /// Blocks the current thread until the future completes, and returns its result.
    ///
    /// The first call starts one background thread that drives all clients connected with `join`, plus one
    /// worker thread per core. Tasks that the future spawns, such as the handlers of `run_spawned`, run on
    /// the worker threads, so a busy task can't delay the keep-alives.
    ///
    /// # Errors
    /// Returns the call's own error if it fails.
    ///
    /// If you call this method from async code, it returns [`ResourceError::Unknown`], because blocking would
    /// stall other tasks. The operation may already have been submitted in that case, but its outcome is
    /// lost. Use `.await` in async code. It is safe to call `join` inside
    /// [`spawn_blocking`](tokio::task::spawn_blocking).
    ///
    /// # Panics
    /// Like [`Handle::block_on`], this method panics if you call it from async code inside
    /// [`unconstrained`](tokio::task::coop::unconstrained).
    fn join(self) -> Result<T, E>;
}

impl<F, T, E> Join<T, E> for F
where
    F: Future<Output = Result<T, E>>,
    E: From<ResourceError>,
{
    fn join(self) -> Result<T, E> {
        if is_async_code() {
            let remedy = "`join` was called from async code; use `.await` instead, or call it inside \
                 `spawn_blocking`";
            return Err(ResourceError::Unknown(remedy.into()).into());
        }
        match RUNTIMES.get_or_init(|| start().map_err(|error| error.to_string())) {
            Ok(runtimes) => runtimes.program.handle().block_on(self),
            Err(reason) => {
                Err(ResourceError::Unknown(format!("no runtime could be started: {reason}").into()).into())
            }
        }
    }
}

static RUNTIMES: OnceLock<Result<Runtimes, String>> = OnceLock::new();

/// The process-wide runtimes that `join` uses.
struct Runtimes {
    /// Runs the tasks that joined futures spawn.
    program: Runtime,
    /// Runs the clients' background tasks. This runtime must have a single thread, because the flush after
    /// dropping a guard or client relies on tasks running in order.
    clients: Handle,
}

/// A number of operations that exceeds any task's cooperative budget, which tokio stores in a `u8`.
const BEYOND_ANY_BUDGET: usize = 256;

/// Returns `true` if the caller is being polled by a tokio runtime.
///
/// Tokio has no way to query this, other than panicking in `block_on`, so we check the cooperative budget
/// instead. Async code has a limited budget, whereas a `spawn_blocking` job has an unlimited one.
fn is_async_code() -> bool {
    if Handle::try_current().is_err() {
        return false;
    }
    let mut cx = Context::from_waker(Waker::noop());
    // Dropping `_budget` restores the budget to its original value, so the check doesn't use any of it up.
    let Poll::Ready(_budget) = coop::poll_proceed(&mut cx) else { return true };
    (0..BEYOND_ANY_BUDGET).any(|_| coop::poll_proceed(&mut cx).map(|step| step.made_progress()).is_pending())
}

/// Returns the runtime that a new client should run on if the caller is inside `join`, and `None` otherwise.
pub(crate) fn client_runtime() -> Option<&'static Handle> {
    let Runtimes { program, clients } = RUNTIMES.get()?.as_ref().ok()?;
    let current = Handle::try_current().ok()?.id();
    (current == program.handle().id() || current == clients.id()).then_some(clients)
}

/// Starts both runtimes. Their threads keep running between calls to `join`, because sessions must keep
/// sending keep-alives.
fn start() -> io::Result<Runtimes> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let clients = runtime.handle().clone();
    thread::Builder::new().name("atomix-join".into()).spawn(move || runtime.block_on(pending::<()>()))?;
    let program = Builder::new_multi_thread().thread_name("atomix-tasks").enable_all().build()?;
    Ok(Runtimes { program, clients })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_waits_outside_of_async_code() {
        let slow = async {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            Ok::<_, ResourceError>(7)
        };
        assert_eq!(slow.join(), Ok(7));
        assert_eq!(async { Err::<(), _>(ResourceError::Deleted) }.join(), Err(ResourceError::Deleted));
    }

    #[tokio::test]
    async fn join_names_the_remedy_in_async_code() {
        let refused = async { Ok::<_, ResourceError>(7) }.join().expect_err("it would block the runtime");
        assert!(refused.is_unknown() && refused.to_string().contains("use `.await`"), "{refused}");
        assert!(coop::has_budget_remaining(), "the check has used up the task's budget");
    }

    #[tokio::test]
    async fn join_waits_in_a_blocking_job() {
        let slow = async {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            Ok::<_, ResourceError>(7)
        };
        assert_eq!(tokio::task::spawn_blocking(|| slow.join()).await.unwrap(), Ok(7));
    }
}
