//! (d) to (f): holders of a lock and leaders of an election are stopped and killed. The guarded resource
//! refuses their late writes.

use std::time::{Duration, Instant};

use atomix::Atomix;
use rustix::process::Signal;

use crate::cluster::until;
use crate::demo::fenced_store::{FencedStore, Write};
use crate::demo::holder::{self, Event};
use crate::demo::process::Process;
use crate::demo::stage::{Stage, WAIT, milliseconds};
use crate::exit::{Result, bail, ensure};

/// Session timeout of the holders.
const SESSION: Duration = Duration::from_secs(1);
/// Each holder has done this many writes before the next event.
const WRITES: u64 = 10;

/// What the holders of one lock or election share.
struct Holders<'a> {
    stage: &'a mut Stage,
    guarded: FencedStore,
    atomix: Atomix,
    is_election: bool,
}

/// A holder that has written.
struct Holder {
    process: Process<Event>,
    token: u64,
    /// Time of its grant.
    since: Instant,
}

/// (d), (e) A holder of a lock is stopped for longer than its session lasts. The next holder is killed.
pub(super) async fn fenced(stage: &mut Stage) -> Result {
    stage.part(
        "a lock whose holder freezes",
        "(d) a lock holder freezes for longer than its session timeout, and then resumes",
    );
    let mut holders = Holders::new(stage, false).await?;
    let first = granted(holders.start()?).await?;
    holders
        .stage
        .step(&format!("a client holds the lock with token {}, and writes to a fenced store", first.token));
    let waiter = holders.waiter(1).await?;
    holders.stage.step("another client is waiting for the lock");
    let second = holders.stop(first, waiter).await?;
    holders.stage.part("a lock whose holder is killed", "(e) a lock holder is killed");
    let waiter = holders.waiter(1).await?;
    holders.stage.step("another client is waiting for the lock");
    let third = holders.kill(second, waiter).await?;
    third.process.finish().await?;
    let is_free = holders.status().await? == (0, false);
    let measured = if is_free { "free" } else { "not free" };
    holders.stage.check("the last holder released the lock", measured, is_free);
    let done = holders.guarded.take_done();
    let measured = format!("{} writes since (d)", done.len());
    let held = !done.is_empty() && in_order(&done);
    stage.check("the killed holder wrote nothing after its successor's first write", &measured, held);
    Ok(())
}

/// (f) Three candidates stand for an election. The leader is killed, and the next leader is stopped.
pub(super) async fn elected(stage: &mut Stage) -> Result {
    stage.part(
        "an election whose leaders fail",
        "(f) three candidates run in an election; the winner is killed, and the next one freezes",
    );
    let mut candidates = Holders::new(stage, true).await?;
    let first = granted(candidates.start()?).await?;
    let second = candidates.waiter(1).await?;
    let third = candidates.waiter(2).await?;
    candidates
        .stage
        .step(&format!("the first candidate was elected with token {}; two others are waiting", first.token));
    let second = candidates.kill(first, second).await?;
    let third = candidates.stop(second, third).await?;
    third.process.finish().await?;
    let done = candidates.guarded.take_done();
    let measured = format!("{} more writes", done.len());
    stage.check("no leader wrote after its successor's first write", &measured, in_order(&done));
    Ok(())
}

impl<'a> Holders<'a> {
    async fn new(stage: &'a mut Stage, is_election: bool) -> Result<Self> {
        Ok(Holders {
            atomix: stage.connect().await?,
            guarded: FencedStore::start().await?,
            stage,
            is_election,
        })
    }

    fn start(&self) -> Result<Process<Event>> {
        let timeout = format!("{}ms", SESSION.as_millis());
        let port = self.guarded.port.to_string();
        let mut arguments = vec!["demo-holder", "--session-timeout", &timeout, "--guarded", &port];
        if self.is_election {
            arguments.push("--election");
        }
        Process::start(self.stage, "a holder", &arguments)
    }

    /// Returns the number of waiters, and whether there is a holder.
    async fn status(&self) -> Result<(usize, bool)> {
        if self.is_election {
            let found = self.atomix.election(holder::ELECTION).await?.inspect().await?;
            return Ok((found.candidates.len(), found.leader.is_some()));
        }
        let lock = self.atomix.lock(holder::LOCK).await?;
        Ok((lock.queue_len().await? as usize, lock.holder().await?.is_some()))
    }

    /// Starts a process, and waits until the queue has this length.
    async fn waiter(&self, length: usize) -> Result<Process<Event>> {
        let waiter = self.start()?;
        let is_waiting = async || self.status().await.map(|(waiting, _)| (waiting >= length).then_some(()));
        until("the waiter to join the queue", WAIT, async || is_waiting().await.transpose()).await??;
        Ok(waiter)
    }

    /// Sends a signal to the holder, and waits until the waiter has the grant and has written. Returns the
    /// waiter, which is the new holder.
    async fn succeed(&mut self, old: &Holder, waiter: Process<Event>, signal: Signal) -> Result<Holder> {
        let begin = Instant::now();
        old.process.signal(signal)?;
        let new = granted(waiter).await?;
        let token = new.token;
        let after = milliseconds(new.since - begin);
        let fate = if signal == Signal::KILL { "killed" } else { "frozen" };
        self.stage
            .step(&format!("the holder was {fate}; the next one got token {token} and started writing"));
        let sessions = format!("session timeout {}", milliseconds(SESSION));
        let measured = format!("token {token} follows {}; took over after {after}; {sessions}", old.token);
        self.stage.check("the next holder has a higher token", &measured, token > old.token);
        Ok(new)
    }

    /// Stops a holder until the waiter has written, and lets it go on. Returns the new holder.
    async fn stop(&mut self, mut old: Holder, waiter: Process<Event>) -> Result<Holder> {
        let stop = Instant::now();
        let new = self.succeed(&old, waiter, Signal::STOP).await?;
        // The waiter may have got the lock early. The stop still has to last longer than a session.
        tokio::time::sleep_until((stop + SESSION + SESSION / 5).into()).await;
        old.process.skip_arrived();
        let resumed = Instant::now();
        old.process.signal(Signal::CONT)?;
        let mut refused = None;
        let mut lost = None;
        let mut done_late = 0;
        // One write may have been done before the stop, and its answer read after it.
        while (refused.is_none() || lost.is_none()) && done_late <= 1 {
            match old.process.next().await? {
                (_, Event::Refused { number, greatest }) => refused = Some((number, greatest)),
                (when, Event::Lost) => lost = Some(when),
                _ => done_late += 1,
            }
        }
        let writes = self.guarded.take_done();
        let done = last_done(&writes, old.token);
        self.stage
            .step(&format!("the old holder resumed after being frozen for {}", milliseconds(resumed - stop)));
        let refusal = refused
            .map(|(number, greatest)| format!("write {number} rejected: token {} < {greatest}", old.token));
        let measured = format!("{done} writes accepted, {}", refusal.unwrap_or("none rejected".into()));
        let held = refused == Some((done + 1, new.token)) && done > 0 && in_order(&writes);
        self.stage.check("the store rejected the old holder's next write", &measured, held);
        let lost = lost.filter(|lost| *lost >= resumed).map(|lost| milliseconds(lost - resumed));
        let measured = lost.as_ref().map_or("it wasn't".into(), |time| format!("{time} after it resumed"));
        self.stage.check("the old holder was notified that it was replaced", &measured, lost.is_some());
        Ok(new)
    }

    /// Kills a holder. Returns the new holder.
    async fn kill(&mut self, old: Holder, waiter: Process<Event>) -> Result<Holder> {
        let new = self.succeed(&old, waiter, Signal::KILL).await?;
        let greatest = Write { token: old.token, number: u64::MAX }.send(self.guarded.port).await?.err();
        let measured =
            greatest.map_or("it was accepted".into(), |greatest| format!("{} < {greatest}", old.token));
        let held = greatest == Some(new.token);
        self.stage.check("the store rejects a write with the killed holder's token", &measured, held);
        Ok(new)
    }
}

/// Waits until a process was granted the lock or the leadership, and has written.
async fn granted(mut process: Process<Event>) -> Result<Holder> {
    let (since, Event::Granted(token)) = process.next().await? else {
        bail!("a client wrote before it acquired the lock or was elected")
    };
    for number in 1..=WRITES {
        let (_, event) = process.next().await?;
        ensure(
            event == Event::Written(number),
            format!("a holder lost its lock or leadership unexpectedly: {event:?}"),
        )?;
    }
    Ok(Holder { process, token, since })
}

/// Returns the number of the last write that was done with this token.
fn last_done(done: &[Write], token: u64) -> u64 {
    done.iter().filter(|write| write.token == token).map(|write| write.number).max().unwrap_or_default()
}

/// Returns whether no write was done after one with a greater token.
fn in_order(done: &[Write]) -> bool {
    done.is_sorted_by_key(|write| write.token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_of_an_old_token_after_a_new_one_is_noticed() {
        let done = |token, number| Write { token, number };
        let fenced = [done(7, 1), done(7, 2), done(12, 1), done(12, 2)];
        assert!(in_order(&fenced));
        assert_eq!((last_done(&fenced, 7), last_done(&fenced, 12), last_done(&fenced, 9)), (2, 2, 0));
        assert!(!in_order(&[done(7, 1), done(12, 1), done(7, 2)]));
    }
}
