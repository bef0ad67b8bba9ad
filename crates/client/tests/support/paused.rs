//! Runs clients on tokio's paused clock, and records what they log.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::task::Waker;
use std::time::Duration;
use std::{fmt, io};

use atomix_client::{ClientOptions, Host};
use atomix_host::{Blocking, Jumps, LocalTime};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// A host that reads tokio's clock, and can't start threads. A client's timers work without its alarm thread
/// as long as the runtime doesn't stall.
#[derive(Debug)]
struct PausedHost {
    boot: Instant,
    draws: AtomicU64,
}

impl Host for PausedHost {
    fn now(&self) -> LocalTime {
        LocalTime::ZERO + self.boot.elapsed()
    }

    fn jumps(&self) -> Jumps {
        Jumps::new(watch::channel(Duration::ZERO).1)
    }

    /// Returns distinct numbers near the maximum, so that a recovering client always takes its longest pause.
    fn random(&self) -> io::Result<u64> {
        Ok(u64::MAX - self.draws.fetch_add(1, Ordering::Relaxed))
    }

    fn program(&self) -> u64 {
        1
    }

    fn spawn(&self, _: &str, _: Box<dyn Blocking>) -> io::Result<Waker> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Returns the options for a client of the server at the address `server`, for a test with a paused clock.
/// Also clears the log that `logged` reads.
pub(crate) fn paused_options() -> ClientOptions {
    // A subscriber for only this thread could miss messages, because `tracing` caches for all threads whether
    // any subscriber wants a message.
    static SUBSCRIBE: Once = Once::new();
    SUBSCRIBE.call_once(|| {
        tracing::subscriber::set_global_default(Recorder).expect("there is no other subscriber");
        tracing::callsite::rebuild_interest_cache();
    });
    LOG.take();
    let mut options = ClientOptions::new(["server"]);
    options.host = Arc::new(PausedHost { boot: Instant::now(), draws: AtomicU64::new(0) });
    options
}

/// Returns the times at which this thread logged a message that contains `text`.
pub(crate) fn logged(text: &str) -> Vec<Instant> {
    LOG.with_borrow(|log| {
        log.iter().filter(|(_, message)| message.contains(text)).map(|(at, _)| *at).collect()
    })
}

thread_local! {
    static LOG: RefCell<Vec<(Instant, String)>> = RefCell::default();
}

struct Recorder;

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                LOG.with_borrow_mut(|log| log.push((Instant::now(), format!("{value:?}"))));
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
