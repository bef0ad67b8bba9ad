//! Resolves host names, and chooses the order in which to try their addresses.
//!
//! A lookup can take seconds, for example when the first DNS server is down. A client abandons a connection
//! attempt much sooner than that and tries another server. Each lookup therefore runs in its own task, which
//! outlives the attempt and keeps the result for the next one.
//!
//! Successive attempts rotate through a name's addresses, even if they succeed. A server that accepts
//! connections may still be frozen or partitioned, and only the caller can detect that.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::race;

/// How long a connection attempt waits for a DNS lookup before it falls back to the host name's previous
/// addresses, if there are any.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the result of a DNS lookup remains valid if no connection attempt has used it yet. After that,
/// the host name may point somewhere else.
const MAX_AGE: Duration = Duration::from_secs(30);
/// The maximum number of cached names. When the cache is full, adding a name clears it.
const NAMES: usize = 1_000;

type Answer = Result<Vec<SocketAddr>, String>;

/// A channel that holds a lookup's completion time and result, or `None` while the lookup is running.
type LookUp = watch::Receiver<Option<(Instant, Answer)>>;

/// The lookup state of each host name that the transport has used.
#[derive(Debug, Default)]
pub(crate) struct Names {
    names: Mutex<BTreeMap<String, Name>>,
}

#[derive(Debug, Default)]
struct Name {
    /// The DNS lookup that is running, or that has finished but whose result no connection attempt has used
    /// yet.
    current: Option<LookUp>,
    /// The most recent list of addresses that a connection attempt got from a successful DNS lookup.
    last: Option<Vec<SocketAddr>>,
    /// The addresses that were tried, from least to most recent. Storing just a position in the DNS result
    /// wouldn't work, because resolvers reorder their results.
    dialled: Vec<SocketAddr>,
}

impl Names {
    /// Connects to one of a name's addresses, using `ask` to look up the name.
    ///
    /// If the lookup is slow, the attempt starts with the previously known addresses, and also tries any new
    /// ones as soon as they arrive. Waiting for the old addresses to fail could use up the attempt's whole
    /// timeout, because the address of a replaced pod doesn't respond at all.
    pub(crate) async fn connect<T, A, C>(
        &self,
        name: &str,
        ask: impl FnOnce(String) -> A,
        connect: impl Fn(SocketAddr) -> C,
    ) -> io::Result<T>
    where
        T: Send + 'static,
        A: Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
        C: Future<Output = io::Result<T>> + Send + 'static,
    {
        let dial = |address| {
            self.note_attempt(name, address);
            connect(address)
        };
        let known = self.in_dial_order(name, self.find(name, ask).await?);
        let mut to_known = pin!(race::first(&known, &dial));
        let new = tokio::select! {
            result = &mut to_known => return result,
            Some(new) = self.new_addresses(name, &known) => new,
        };
        let mut to_new = pin!(race::first(&new, &dial));
        tokio::select! {
            result = &mut to_known => if result.is_ok() { result } else { to_new.await },
            result = &mut to_new => if result.is_ok() { result } else { to_known.await },
        }
    }

    /// Waits for the running DNS lookup, and returns any addresses that aren't in `known`. The lookup's
    /// result remains available for the next connection attempt.
    async fn new_addresses(&self, name: &str, known: &[SocketAddr]) -> Option<Vec<SocketAddr>> {
        let mut current =
            self.names.lock().unwrap_or_else(PoisonError::into_inner).get(name)?.current.clone()?;
        let (_, answer) = current.wait_for(Option::is_some).await.ok()?.clone()?;
        let mut found = answer.ok()?;
        found.retain(|address| !known.contains(address));
        (!found.is_empty()).then_some(found)
    }

    /// Resolves `address` by joining the running lookup or starting a new one with `ask`. The lookup
    /// continues even if this future is dropped.
    ///
    /// If the lookup is slow or fails, returns the name's previous addresses, if there are any.
    pub(crate) async fn find<F>(
        &self,
        address: &str,
        ask: impl FnOnce(String) -> F,
    ) -> io::Result<Vec<SocketAddr>>
    where
        F: Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    {
        let (mut current, last) = self.begin(address, ask);
        let answered = async {
            let answer = current.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
            // There is no result if the runtime that was running the lookup shut down.
            answer.map_or_else(|| Err("the DNS lookup was aborted".into()), |(_, answer)| answer)
        };
        let answer = match &last {
            None => answered.await,
            Some(last) => match timeout(LOOKUP_TIMEOUT, answered).await {
                Ok(answer) => answer,
                Err(_) => return Ok(last.clone()),
            },
        };
        self.take(address, &answer);
        answer.or_else(|error| last.ok_or(error)).map_err(io::Error::other)
    }

    /// Sorts a name's addresses so that untried ones come first, followed by the others from least to most
    /// recently tried.
    fn in_dial_order(&self, address: &str, mut found: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(name) = names.get_mut(address) {
            name.dialled.retain(|dialled| found.contains(dialled));
            found.retain(|address| !name.dialled.contains(address));
            found.extend(&name.dialled);
        }
        found
    }

    /// Records `dialled` as the name's most recently tried address.
    fn note_attempt(&self, address: &str, dialled: SocketAddr) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(name) = names.get_mut(address) {
            name.dialled.retain(|earlier| *earlier != dialled);
            name.dialled.push(dialled);
        }
    }

    /// Returns the name's current lookup, starting one if necessary, and its previous addresses.
    fn begin<F>(&self, address: &str, ask: impl FnOnce(String) -> F) -> (LookUp, Option<Vec<SocketAddr>>)
    where
        F: Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES && !names.contains_key(address) {
            names.clear();
        }
        let name = names.entry(address.into()).or_default();
        let current = name.current.take().filter(is_useful).unwrap_or_else(|| {
            let (answer, current) = watch::channel(None);
            let asking = ask(address.into());
            tokio::spawn(async move {
                let found = asking.await.map_err(|error| error.to_string());
                answer.send_replace(Some((Instant::now(), found)));
            });
            current
        });
        name.current = Some(current.clone());
        (current, name.last.clone())
    }

    /// Marks a lookup's result as used, so that the next attempt starts a new lookup. A successful result is
    /// kept as the fallback.
    fn take(&self, address: &str, answer: &Answer) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(name) = names.get_mut(address) {
            name.current = None;
            name.last = answer.clone().ok().or_else(|| name.last.take());
        }
    }
}

/// Returns whether a lookup is still running or has a result that hasn't expired.
fn is_useful(current: &LookUp) -> bool {
    match &*current.borrow() {
        Some((at, _)) => at.elapsed() < MAX_AGE,
        None => current.has_changed().is_ok(),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::oneshot;

    use super::*;

    const HERE: &str = "here:8701";

    fn addresses(port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, 1], port))]
    }

    fn not_asked(address: String) -> std::future::Pending<io::Result<Vec<SocketAddr>>> {
        panic!("{address} is looked up twice")
    }

    /// The resolver answers only after two connection attempts were given up.
    #[tokio::test]
    async fn a_slow_answer_is_there_for_the_next_attempt() {
        let names = Names::default();
        let (answer, resolver) = oneshot::channel::<Vec<SocketAddr>>();
        let slow = |_| async { resolver.await.map_err(io::Error::other) };
        assert!(timeout(Duration::ZERO, names.find(HERE, slow)).await.is_err());
        assert!(timeout(Duration::ZERO, names.find(HERE, not_asked)).await.is_err());
        answer.send(addresses(1)).expect("the lookup continues");
        assert_eq!(names.find(HERE, not_asked).await.expect("found"), addresses(1));
        // Each further attempt starts a new lookup, because the address may have changed. Until the resolver
        // answers, the last result is used.
        let moved = |_| ready(Ok(addresses(2)));
        assert_eq!(names.find(HERE, moved).await.expect("found"), addresses(2));
        assert_eq!(names.find(HERE, |_| pending()).await.expect("remembered"), addresses(2));
    }

    #[tokio::test]
    async fn addresses_take_turns_in_whatever_order_the_resolver_lists_them() {
        let names = Names::default();
        let mut firsts = Vec::new();
        for ports in [[1, 2, 3], [1, 2, 3], [2, 1, 3], [3, 2, 1], [1, 2, 4], [4, 1, 2]] {
            let found = names.find(HERE, |_| ready(Ok(ports.map(addresses).concat()))).await.expect("found");
            let first = names.in_dial_order(HERE, found)[0];
            names.note_attempt(HERE, first);
            firsts.push(first.port());
        }
        assert_eq!(firsts, [1, 2, 3, 1, 4, 2]);
    }

    #[tokio::test]
    async fn a_name_that_is_not_found_is_looked_up_again() {
        let names = Names::default();
        let unknown = |_| ready(Err(io::Error::other("no such name")));
        assert_eq!(names.find(HERE, unknown).await.expect_err("unknown").to_string(), "no such name");
        let found = |_| ready(Ok(addresses(1)));
        assert_eq!(names.find(HERE, found).await.expect("found"), addresses(1));
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_also_dials_the_address_that_a_slow_lookup_finds() {
        const NEVER: u64 = 1_000_000;
        let after = |millis| tokio::time::sleep(Duration::from_millis(millis));
        // Port 1 was found last. A port accepts or refuses after its delay, and all times are in milliseconds.
        for (lookup_time, found, ports, expected) in [
            (50, 2, [(NEVER, false), (1, true)], (Some(2), 51)),
            (101, 2, [(NEVER, false), (1, true)], (Some(2), 102)),
            (5_000, 2, [(NEVER, false), (1, true)], (Some(2), 5_001)),
            (NEVER, 2, [(1, true), (1, true)], (Some(1), 101)),
            (NEVER, 2, [(1, false), (1, true)], (None, 101)),
            (150, 1, [(200, true), (1, true)], (Some(1), 300)),
            (150, 2, [(200, true), (1, false)], (Some(1), 300)),
            (150, 2, [(200, false), (400, true)], (Some(2), 550)),
            (150, 2, [(200, false), (1, false)], (None, 300)),
        ] {
            let resolve = |millis, port: u16| async move {
                after(millis).await;
                Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])
            };
            let connect = |address: SocketAddr| async move {
                let (delay, accepts) = ports[usize::from(address.port()) - 1];
                after(delay).await;
                accepts.then_some(address.port()).ok_or_else(|| io::Error::other("refused"))
            };
            let names = Names::default();
            names.find("pod:1", |_| resolve(1, 1)).await.unwrap();
            let begin = Instant::now();
            let port = names.connect("pod:1", |_| resolve(lookup_time, found), connect).await.ok();
            assert_eq!((port, begin.elapsed().as_millis()), expected, "{lookup_time} {ports:?}");
        }
    }
}
