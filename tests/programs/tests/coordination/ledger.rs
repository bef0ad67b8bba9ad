//! The checker for messages, requests and remote tasks. One that was reported as *not done* must never
//! arrive, and no request or task may run twice.

use std::sync::{Arc, Mutex};

use atomix::{Effect, HasEffect};
use serde::{Deserialize, Serialize};

use crate::coordination::client::Client;

/// A message with a number that is unique in the run.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) number: u64,
    padding: String,
}

/// The fate of each message. Clones share it, and can move into the handler of a task.
#[derive(Clone, Default)]
pub(crate) struct Ledger(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    all: Vec<Entry>,
    arrivals: u64,
}

#[derive(Default)]
struct Entry {
    bytes: usize,
    is_not_done: bool,
    /// Position of the message's first arrival among all arrivals.
    arrival: Option<u64>,
}

impl Ledger {
    /// Draws a message. A few are large enough to cause back-pressure.
    pub(crate) fn draw(&self, client: &Client) -> Message {
        self.message(if client.one_in(60) { client.random(20_000..300_000) as usize } else { 0 })
    }

    pub(crate) fn message(&self, bytes: usize) -> Message {
        let number = self.len();
        self.entries().all.push(Entry { bytes, ..Entry::default() });
        Message { number, padding: "x".repeat(bytes) }
    }

    /// Returns the number of messages, which is also the number of the next one.
    pub(crate) fn len(&self) -> u64 {
        self.entries().all.len() as u64
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries().all.iter().map(|entry| entry.bytes).sum()
    }

    pub(crate) fn arrival(&self, number: u64) -> Option<u64> {
        self.entries().all[number as usize].arrival
    }

    /// Records that a message has reached one of its receivers.
    pub(crate) fn deliver(&self, Message { number, padding }: &Message) {
        let entries = &mut *self.entries();
        let entry = &mut entries.all[*number as usize];
        assert!(!entry.is_not_done, "message {number} arrives, but was not done");
        assert_eq!(padding.len(), entry.bytes, "message {number} has changed");
        entries.arrivals += 1;
        entry.arrival.get_or_insert(entries.arrivals);
    }

    /// Records that a request has reached its only receiver.
    pub(crate) fn handle(&self, request: &Message) {
        assert_eq!(self.arrival(request.number), None, "request {} is handled twice", request.number);
        self.deliver(request);
    }

    pub(crate) fn not_done(&self, number: u64) {
        assert_eq!(self.arrival(number), None, "message {number} was not done, but has arrived");
        self.entries().all[number as usize].is_not_done = true;
    }

    /// Records the error of a call, and passes it on.
    pub(crate) fn failed<E: HasEffect>(&self, number: u64, error: E) -> E {
        if error.effect() == Effect::NotDone {
            self.not_done(number);
        }
        error
    }

    /// Checks the outcome of a request, whose receiver answers with the request itself.
    pub(crate) fn answered<E: HasEffect>(&self, number: u64, outcome: Result<Message, E>) -> Result<(), E> {
        let answer = outcome.map_err(|error| self.failed(number, error))?;
        assert_eq!(answer.number, number, "the answer belongs to another request");
        assert!(self.arrival(number).is_some(), "request {number} was answered, but not handled");
        self.deliver(&answer);
        Ok(())
    }

    fn entries(&self) -> std::sync::MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}
