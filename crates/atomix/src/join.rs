//! Synchronous calls, for programs without async code.

use std::future::pending;
use std::io;
use std::sync::OnceLock;
use std::thread;

use atomix_resource::ResourceError;
use tokio::runtime::{Builder, Handle};

/// Waits for a call, in a program without async code. It works for all calls of Atomix whose error type can
/// contain a [`ResourceError`].
///
/// ```no_run
/// use atomix::{Atomix, Join};
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let atomix = Atomix::connect(["127.0.0.1:8701"]).join()?;
///     let guard = atomix.lock("/jobs/nightly").join()?.lock().join()?;
///     // Work that only one client may do at a time.
///     guard.unlock().join()?;
///     Ok(())
/// }
/// ```
pub trait Join<T, E>: Future<Output = Result<T, E>> + Sized {
    /// Blocks this thread until the future is ready. The first call starts a thread with a runtime. This
    /// thread drives all clients that were connected with `join`.
    ///
    /// # Errors
    /// The errors of the call. [`ResourceError::Unknown`] if this thread belongs to a tokio runtime. The
    /// operation may then have been submitted, but its outcome is lost. Use `.await` there, or
    /// [`Handle::block_on`] in a thread of [`spawn_blocking`](tokio::task::spawn_blocking).
    fn join(self) -> Result<T, E>;
}

impl<F, T, E> Join<T, E> for F
where
    F: Future<Output = Result<T, E>>,
    E: From<ResourceError>,
{
    fn join(self) -> Result<T, E> {
        if Handle::try_current().is_ok() {
            let remedy = "`join` was called in a thread of a tokio runtime; use `.await` there";
            return Err(ResourceError::Unknown(remedy.into()).into());
        }
        match runtime() {
            Ok(runtime) => runtime.block_on(self),
            Err(reason) => {
                Err(ResourceError::Unknown(format!("no runtime could be started: {reason}")).into())
            }
        }
    }
}

/// The runtime of this process for `join`.
fn runtime() -> &'static Result<Handle, String> {
    static RUNTIME: OnceLock<Result<Handle, String>> = OnceLock::new();
    RUNTIME.get_or_init(|| start().map_err(|error| error.to_string()))
}

/// Starts a thread that drives the runtime. It also runs while no call waits, because sessions must send
/// keep-alives.
fn start() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new().name("atomix-join".into()).spawn(move || runtime.block_on(pending::<()>()))?;
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outside_of_async_code_it_waits() {
        let slow = async {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            Ok::<_, ResourceError>(7)
        };
        assert_eq!(slow.join(), Ok(7));
        assert_eq!(async { Err::<(), _>(ResourceError::Deleted) }.join(), Err(ResourceError::Deleted));
    }

    #[tokio::test]
    async fn in_async_code_it_names_the_remedy() {
        let refused = async { Ok::<_, ResourceError>(7) }.join().expect_err("it would block the runtime");
        assert!(refused.is_unknown() && refused.to_string().contains("use `.await`"), "{refused}");
    }
}
