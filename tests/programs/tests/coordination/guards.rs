//! The checker for every type of guard. The guards that are valid at the same time must never exceed their
//! resource's capacity.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use atomix::coordination::{Lost, Permit, ReadGuard, Token};
use atomix::{Leadership, LockError, LockGuard};
use atomix_programs::in_steps;
use atomix_sim::{Result, mark, now};
use tokio::time::sleep;
use tracing::info;

use crate::coordination::client::{Client, at_once, earliest_after, within};

/// The methods that all guards have.
pub(crate) trait Guard {
    fn valid_for(&self) -> Duration;
    async fn lost(&self);
    async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost>;
    async fn give_back(self) -> Result;
}

macro_rules! guard {
    ($guard:ident, $kind:literal, $give_back:ident) => {
        impl Guard for $guard {
            fn valid_for(&self) -> Duration {
                self.valid_for()
            }

            async fn lost(&self) {
                self.lost().await;
            }

            async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
                self.run(work).await.inspect(|_| mark(concat!($kind, ".run")))
            }

            async fn give_back(self) -> Result {
                self.$give_back().await?;
                mark(concat!($kind, ".", stringify!($give_back)));
                Ok(())
            }
        }
    };
}

guard!(LockGuard, "lock_guard", unlock);
guard!(ReadGuard, "read_guard", unlock);
guard!(Permit, "permit", release);
guard!(Leadership, "leadership", resign);

/// The grants of one resource, in the order in which programs got them.
pub(crate) struct Grants {
    name: &'static str,
    capacity: u32,
    grants: RefCell<Vec<Grant>>,
    greatest_token: Cell<Option<Token>>,
}

struct Grant {
    weight: u32,
    /// Total weight of the guards that are known to have been valid when this one was granted.
    load: u32,
    /// Number of the first grant whose load does not include this one.
    counted: usize,
    /// True time until which `valid_for` has promised this grant.
    promised: Duration,
}

impl Grants {
    pub(crate) fn new(name: &'static str, capacity: u32) -> Self {
        Grants { name, capacity, grants: RefCell::default(), greatest_token: Cell::default() }
    }

    pub(crate) fn greatest_token(&self) -> Option<Token> {
        self.greatest_token.get()
    }

    /// Records a guard that excludes all others.
    pub(crate) fn exclusive<G: Guard>(&self, token: Token, guard: G) -> Held<'_, G> {
        let before = self.greatest_token.replace(Some(token));
        assert!(before < Some(token), "{}: token {token} follows {before:?}", self.name);
        self.shared(self.capacity, guard)
    }

    /// Records a guard that takes a part of the capacity.
    pub(crate) fn shared<G: Guard>(&self, weight: u32, guard: G) -> Held<'_, G> {
        let number = self.grants.borrow().len();
        info!(resource = self.name, number, weight, "granted");
        let grant = Grant { weight, load: weight, counted: number + 1, promised: Duration::ZERO };
        self.grants.borrow_mut().push(grant);
        for earlier in 0..number {
            if self.grants.borrow()[earlier].promised > now() {
                self.count(earlier);
            }
        }
        Held { promise: Promise { grants: self, number }, guard }
    }

    /// Adds a grant that is still valid to the load of each later one.
    fn count(&self, number: usize) {
        let mut grants = self.grants.borrow_mut();
        let Grant { weight, counted, .. } = grants[number];
        for (later, grant) in grants.iter_mut().enumerate().skip(counted) {
            grant.load += weight;
            assert!(
                grant.load <= self.capacity,
                "{}: grant {number} is valid beside grant {later}",
                self.name
            );
        }
        grants[number].counted = grants.len();
    }
}

/// Ends the promise of a guard when the program gives the guard back.
struct Promise<'a> {
    grants: &'a Grants,
    number: usize,
}

impl Drop for Promise<'_> {
    fn drop(&mut self) {
        self.grants.grants.borrow_mut()[self.number].promised = Duration::ZERO;
    }
}

/// A guard that the checker knows.
pub(crate) struct Held<'a, G> {
    promise: Promise<'a>,
    guard: G,
}

impl<G: Guard> Held<'_, G> {
    /// Returns whether the guard is valid, and checks that it may be.
    pub(crate) fn is_valid(&self) -> bool {
        let (Promise { grants, number }, left) = (&self.promise, self.guard.valid_for());
        if !left.is_zero() {
            grants.count(*number);
            grants.grants.borrow_mut()[*number].promised = earliest_after(left);
        }
        !left.is_zero()
    }

    /// Does `work` under the guard, keeps the guard for a drawn time, and gives it back.
    pub(crate) async fn hold(self, client: &Client, work: impl AsyncFnOnce(&Self) -> Result) -> Result {
        let time = if client.one_in(15) { client.millis(0..1_500) } else { client.millis(0..200) };
        let working = async {
            work(&self).await?;
            sleep(time).await;
            <Result>::Ok(())
        };
        // Each layer would double the size of the future.
        let working = self.guard.run(Box::pin(in_steps(client.process, || self.is_valid(), working)));
        let outcome = tokio::select! {
            biased;
            () = self.watch() => unreachable!(),
            outcome = working => outcome,
        };
        match outcome {
            Ok(worked) => worked?,
            Err(Lost) => {
                assert!(at_once(self.guard.lost()).await.is_some(), "`lost` waits after a loss");
                sleep(time).await;
                assert!(!self.is_valid(), "a lost guard is valid again");
                mark("guard.lost");
            }
        }
        drop(self.promise);
        if client.one_in(2) { self.guard.give_back().await } else { Ok(()) }
    }

    /// Checks the guard again and again, also first thing after a pause. Its loss must end the work.
    async fn watch(&self) {
        while self.is_valid() {
            sleep(Duration::from_millis(50)).await;
        }
        within("the signal of a loss", Duration::ZERO, std::future::pending()).await
    }
}

/// The three ways to ask for a grant, with their marks.
pub(crate) struct Ways<W, T, L> {
    pub(crate) wait: (&'static str, W),
    pub(crate) attempt: (&'static str, T),
    pub(crate) limited: (&'static str, L),
}

type Answer<G> = Result<G, LockError>;

impl<W, T, L> Ways<W, T, L> {
    /// Asks in a drawn way. Returns `None` if the request was refused, timed out or cancelled.
    pub(crate) async fn ask<G>(self, client: &Client) -> Result<Option<G>>
    where
        W: AsyncFnOnce() -> Answer<G>,
        T: AsyncFnOnce() -> Answer<Option<G>>,
        L: AsyncFnOnce(Duration) -> Answer<Option<G>>,
    {
        let asking = async {
            Answer::Ok(match client.random(0..4) {
                0 => (self.attempt.0, self.attempt.1().await?),
                1 => {
                    let name = self.limited.0;
                    let limit = client.millis(1..600);
                    let earliest = earliest_after(limit);
                    let guard = within(name, limit, self.limited.1(limit)).await?;
                    assert!(guard.is_some() || now() >= earliest, "{name} gives up before {limit:?}");
                    (name, guard)
                }
                _ => (self.wait.0, Some(self.wait.1().await?)),
            })
        };
        let Some((name, guard)) = client.impatiently(asking).await.transpose()? else { return Ok(None) };
        Ok(guard.inspect(|_| mark(name)))
    }
}
