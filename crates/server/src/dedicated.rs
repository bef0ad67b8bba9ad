//! A runtime for a process that does nothing but serve. Its thread also writes the log, while the disk is fast.
//!
//! Passing a batch to the storage thread and back wakes two threads. On a fast disk, that takes about as long as the sync.
//! If a write stalls, a standby thread runs the tasks meanwhile. So heartbeats, reads and the status go on.

use std::cell::OnceCell;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};

/// Interval at which the standby thread looks for a stalled job. Tasks wait for at most two intervals.
const PATIENCE: Duration = Duration::from_millis(5);
/// State machines get the usual stack of a main thread.
const STACK_BYTES: usize = 8 << 20;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// Set on the thread of a dedicated runtime.
    static JOBS: OnceCell<mpsc::WeakUnboundedSender<Job>> = const { OnceCell::new() };
}

/// Runs `future` with a new tokio runtime of one thread, for a program whose only work is to be a server.
///
/// A server that the future starts answers writes sooner than on other runtimes, because that thread also syncs the log. All tasks of
/// the runtime wait meanwhile: usually for less than 1 ms, and for about 10 ms at most. When the future is done, the runtime stops in the
/// background.
///
/// # Errors
/// If the system can't start the threads.
///
/// # Panics
/// If it is called within another runtime.
pub fn run_dedicated<F: Future>(future: F) -> io::Result<F::Output> {
    let runtime = Arc::new(Builder::new_current_thread().enable_all().build()?);
    let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
    let (busy, watched) = watch::channel(false);
    let (usual, standby, weak) = (runtime.clone(), runtime.clone(), sender.downgrade());
    let handle = runtime.handle().clone();
    drop(runtime);
    let named = |name: &str| thread::Builder::new().name(name.into()).stack_size(STACK_BYTES);
    named("atomix-standby").spawn(move || stand_by(&standby, watched))?;
    named("atomix-loop").spawn(move || {
        let _ = JOBS.with(|jobs| jobs.set(weak));
        // A job runs outside of `block_on`, so that another thread can take the runtime.
        while let Some(job) = usual.block_on(jobs.recv()) {
            busy.send_replace(true);
            job();
            busy.send_replace(false);
        }
    })?;
    // A handle only waits, and runs no tasks.
    Ok(handle.block_on(future))
}

/// Lets this thread run a blocking job after the tasks that are ready. Returns `false` on any other thread than that of a dedicated runtime.
pub(crate) fn run_here(job: impl FnOnce() + Send + 'static) -> bool {
    JOBS.with(|jobs| jobs.get()?.upgrade()?.send(Box::new(job)).ok()).is_some()
}

/// Runs the tasks while a job takes long.
fn stand_by(runtime: &Runtime, mut busy: watch::Receiver<bool>) {
    loop {
        let was_busy = *busy.borrow_and_update();
        thread::sleep(PATIENCE);
        match busy.has_changed() {
            Err(_) => return,
            Ok(true) => {}
            Ok(false) if was_busy => _ = runtime.block_on(busy.changed()),
            Ok(false) => _ = runtime.handle().block_on(busy.changed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::time::sleep;

    use super::*;

    fn is_on(name: &str) -> bool {
        thread::current().name() == Some(name)
    }

    #[test]
    fn tasks_and_timers_go_on_while_a_job_stalls() {
        let task = async {
            for _ in 0..3 {
                let ((begin, begun), (release, released)) = (oneshot::channel(), oneshot::channel());
                assert!(run_here(move || {
                    begin.send(is_on("atomix-loop")).unwrap();
                    released.blocking_recv().unwrap()
                }));
                assert!(begun.await.unwrap());
                sleep(Duration::from_millis(1)).await;
                assert!(is_on("atomix-standby") && !run_here(|| ()));
                release.send(()).unwrap();
                while !is_on("atomix-loop") {
                    sleep(Duration::from_millis(1)).await;
                }
            }
        };
        run_dedicated(async { tokio::spawn(task).await }).unwrap().unwrap();
    }
}
