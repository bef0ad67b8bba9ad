//! Tests of the TLS transport over loopback TCP and the in-memory network, and their shared helpers.

mod certificates;
mod connections;
mod expiry;
mod providers;
mod self_issued;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use atomix_transport::{Connection, Listener, MemoryNetwork, Transport};
use bytes::Bytes;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};

use crate::certificate::Holder;
use crate::{Authority, Issued, TlsFiles, TlsTransport, Validity};

const ADDRESS: &str = "one:1";

struct World {
    network: Arc<MemoryNetwork>,
    ca: Authority,
}

impl World {
    fn new() -> Self {
        let _ = tracing_subscriber::fmt().with_ansi(false).with_writer(|| Log).try_init();
        World { network: Arc::default(), ca: Authority::new("prod", valid()).unwrap() }
    }

    fn with(&self, files: TlsFiles) -> TlsTransport {
        TlsTransport::new(self.network.clone(), files).unwrap()
    }

    fn server(&self) -> TlsTransport {
        self.with(self.ca.server(&[ADDRESS, "7"], valid()).unwrap().files())
    }

    fn client(&self) -> TlsTransport {
        self.with(self.ca.client("billing", valid()).unwrap().files())
    }

    fn trust(&self) -> TlsFiles {
        TlsFiles::from_pem(self.ca.certificate_pem())
    }
}

fn valid() -> Validity {
    Validity::days(1)
}

fn past() -> Validity {
    Validity::between(SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH + Duration::from_hours(24))
}

fn future() -> Validity {
    Validity::between(
        SystemTime::now() + Duration::from_hours(24),
        SystemTime::now() + Duration::from_hours(500_000),
    )
}

async fn pair(dialer: &dyn Transport, listener: &mut Box<dyn Listener>) -> (Connection, Connection) {
    (dialer.connect(&listener.address()).await.unwrap(), listener.accept().await.unwrap())
}

async fn receive(connection: &mut Connection) -> Result<Vec<Bytes>, String> {
    let mut frames = Vec::new();
    connection.receiver.receive(&mut frames).await.map_err(|error| error.to_string())?;
    Ok(frames)
}

#[track_caller]
fn says(message: impl ToString, words: &str) {
    assert!(message.to_string().contains(words), "`{words}` is not in: {}", message.to_string());
}

/// Waits until all other tasks are idle. Needs a paused clock.
async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

thread_local!(static LOG: RefCell<Vec<String>> = RefCell::default());

struct Log;

impl std::io::Write for Log {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        LOG.with_borrow_mut(|log| log.push(String::from_utf8_lossy(line).into()));
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Takes the warnings of this thread.
fn warnings() -> Vec<String> {
    LOG.take().into_iter().filter(|line| line.contains("WARN")).collect()
}

#[derive(Default)]
struct Metrics(RefCell<BTreeMap<String, Arc<AtomicU64>>>);

impl Metrics {
    fn cell(&self, key: &Key) -> Arc<AtomicU64> {
        let name =
            key.labels().fold(key.name().to_owned(), |name, label| format!("{name} {}", label.value()));
        self.0.borrow_mut().entry(name).or_default().clone()
    }

    fn get(&self, name: &str) -> u64 {
        self.0.borrow()[name].load(Ordering::Relaxed)
    }
}

impl metrics::Recorder for Metrics {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.cell(key))
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.cell(key))
    }
    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
