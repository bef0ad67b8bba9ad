//! Parts (d) to (f): lock holders and elected leaders are frozen (with SIGSTOP) or killed, and the fenced
//! store rejects their late writes.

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
/// How many writes each new holder must complete before the demo continues.
const WRITES: u64 = 10;

/// The state shared by all holders of one lock or election.
struct Holders<'a> {
    stage: &'a mut Stage,
    guarded: FencedStore,
    atomix: Atomix,
    is_election: bool,
}

/// A process that acquired the lock or leadership and has started writing.
struct Holder {
    process: Process<Event>,
    token: u64,
    /// When the process reported that it became the holder.
    since: Instant,
}

/// Runs parts (d) and (e): a lock holder is frozen for longer than its session timeout, and the next holder
/// is killed.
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

/// Runs part (f): three candidates join an election. The first leader is killed, and the second is frozen.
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

    /// Starts another process, and waits until there are at least `length` waiters.
    async fn waiter(&self, length: usize) -> Result<Process<Event>> {
        let waiter = self.start()?;
        let is_waiting = async || self.status().await.map(|(waiting, _)| (waiting >= length).then_some(()));
        until("the waiter to join the queue", WAIT, async || is_waiting().await.transpose()).await??;
        Ok(waiter)
    }

    /// Sends `signal` to the old holder, and waits until `waiter` has taken over and started writing. Returns
    /// the new holder.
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

    /// Freezes the old holder until `waiter` has taken over, then resumes it and checks that its late write
    /// is rejected. Returns the new holder.
    async fn stop(&mut self, mut old: Holder, waiter: Process<Event>) -> Result<Holder> {
        let stop = Instant::now();
        let new = self.succeed(&old, waiter, Signal::STOP).await?;
        // Keep the old holder frozen for longer than its session timeout, even if the waiter took over
        // sooner.
        tokio::time::sleep_until((stop + SESSION + SESSION / 5).into()).await;
        old.process.skip_arrived();
        let resumed = Instant::now();
        old.process.signal(Signal::CONT)?;
        let mut refused = None;
        let mut lost = None;
        let mut done_late = 0;
        // Tolerate one late `Written` event. The store may have accepted a write just before the holder was
        // frozen, in which case the holder only reads the response now.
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
        self.stage.check("the old holder was notified that it had been replaced", &measured, lost.is_some());
        Ok(new)
    }

    /// Kills the old holder and checks that the store rejects its token. Returns the new holder.
    async fn kill(&mut self, old: Holder, waiter: Process<Event>) -> Result<Holder> {
        let new = self.succeed(&old, waiter, Signal::KILL).await?;
        let greatest = Write { token: old.token, number: u64::MAX }.send(self.guarded.port).await?.err();
        let measured =
            greatest.map_or("it was accepted".into(), |greatest| format!("{} < {greatest}", old.token));
        let held = greatest == Some(new.token);
        self.stage.check("the store rejects a write that uses the killed holder's token", &measured, held);
        Ok(new)
    }
}

/// Waits until a process has acquired the lock or leadership and completed `WRITES` writes.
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

/// Returns the number of the last accepted write with `token`, or 0 if there is none.
fn last_done(done: &[Write], token: u64) -> u64 {
    done.iter().filter(|write| write.token == token).map(|write| write.number).max().unwrap_or_default()
}

/// Returns whether the tokens of the accepted writes never decrease.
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
