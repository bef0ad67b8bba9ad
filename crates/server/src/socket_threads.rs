//! The threads that write to clients' connections when one turn has frames for many of them.
//!
//! A write to a socket costs the kernel several times as much as the event costs the engine. With these
//! threads, the loop goes on with consensus meanwhile, and the writes use all cores.

use std::sync::Arc;

use atomix_host::Host;
use atomix_transport::{DelegatedWrites, Links};
use tokio::sync::mpsc::UnboundedSender;

use crate::worker::{Done, Worker};

/// Most threads. The loop can't prepare frames for more.
const MOST_THREADS: usize = 8;

/// Lets `links` use further threads, if the machine has several cores. Each thread starts with its first job,
/// and ends with `links`.
pub(crate) fn attach(links: &mut Links, host: Arc<dyn Host>, done: UnboundedSender<Done>) {
    let count = host.cores().min(MOST_THREADS);
    if count < 2 {
        return;
    }
    let mut threads: Vec<Option<Worker<DelegatedWrites>>> = (0..count).map(|_| None).collect();
    let mut turn = 0;
    links.delegate_writes(move |writes| {
        turn = (turn + 1) % count;
        let thread = &mut threads[turn];
        if thread.is_none() {
            *thread = start(&host, done.clone());
        }
        match thread {
            Some(thread) => thread.give(writes),
            // The machine has no thread to spare.
            None => writes.run(),
        }
    });
}

fn start(host: &Arc<dyn Host>, done: UnboundedSender<Done>) -> Option<Worker<DelegatedWrites>> {
    let work = |writes: Option<DelegatedWrites>, _: &UnboundedSender<Done>| {
        if let Some(writes) = writes {
            writes.run();
        }
        Ok(None)
    };
    Worker::spawn(host, "atomix-sockets", done, work).ok()
}
