//! Simulates the DNS records of the services.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix_sim::{Process, now};
use atomix_transport::{Connection, Listener, Transport, TransportError};
use parking_lot::Mutex;

struct Record {
    name: &'static str,
    machine: String,
    visible: Range<Duration>,
}

static RECORDS: Mutex<Vec<Record>> = Mutex::new(Vec::new());

pub(super) fn address(machine: &str) -> String {
    format!("{machine}:8701")
}

/// Adds a machine to a name, after a delay.
pub(super) fn list(name: &'static str, machine: &str, delay: Duration) {
    let visible = now() + delay..Duration::MAX;
    RECORDS.lock().push(Record { name, machine: machine.into(), visible });
}

/// Takes a machine out of a name, after a delay.
pub(super) fn unlist(name: &str, machine: &str, delay: Duration) {
    let end = now() + delay;
    for record in RECORDS.lock().iter_mut().filter(|it| it.name == name && it.machine == machine) {
        record.visible.end = record.visible.end.min(end);
    }
}

pub(super) fn look_up(name: &str) -> Vec<String> {
    let time = now();
    let records = RECORDS.lock();
    let found = records.iter().filter(|record| record.name == name && record.visible.contains(&time));
    Vec::from_iter(BTreeSet::from_iter(found.map(|record| address(&record.machine))))
}

/// Returns a transport on which [`Process::seeds`] stands for the first of these names that has addresses.
pub(super) fn transport(process: Process, names: Vec<&'static str>) -> Arc<dyn Transport> {
    Arc::new(Resolver { inner: process.transport(), seeds: process.seeds(), names })
}

struct Resolver {
    inner: Arc<dyn Transport>,
    seeds: String,
    names: Vec<&'static str>,
}

#[async_trait]
impl Transport for Resolver {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        self.inner.connect(address).await
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.inner.listen(address).await
    }

    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        if address != self.seeds {
            return self.inner.resolve(address).await;
        }
        Ok(self.names.iter().copied().map(look_up).find(|found| !found.is_empty()).unwrap_or_default())
    }
}
