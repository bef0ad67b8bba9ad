//! Checks that lock holders never overlap when operators revoke the lock or end sessions, even though some
//! holders ignore the revocation.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use atomix::{Atomix, Loss, Revocation, Revoked, SessionEnd, Token};
use atomix_programs::simulate_known;
use atomix_sim::{Result, mark, now};
use tokio::time::{sleep, timeout};

use crate::coordination::client::{Client, exercise, expect, lasts_until};

const MARKS: &[&str] = &[
    "revocation.heeded",
    "revocation.ignored",
    "revocation.completed",
    "revocation.too_late",
    "session.ended",
    "loss.ended_by_operator",
];

#[test]
fn l19_holders_do_not_overlap_when_operators_intervene() {
    simulate_known(MARKS, 8, &[10], |world| exercise(world, Model::default(), program, audit));
}

#[derive(Default)]
struct Model {
    /// The latest holder, and the true time until which it may rely on the lock.
    holder: Cell<Option<(Token, Duration)>>,
    /// The tokens that operators have named.
    revoked: RefCell<Vec<Token>>,
}

impl Model {
    /// Records for how long a holder relies on the lock, unless a later one has it.
    fn relies(&self, token: Token, until: Duration) {
        let is_latest = self.holder.get().is_none_or(|(latest, _)| latest <= token);
        assert!(is_latest || until <= now(), "{token} is relied on after a later grant");
        if is_latest {
            self.holder.set(Some((token, until)));
        }
    }
}

/// Ends the reliance of a holder that drops its guard, also when its process ends.
struct Reliance<'a>(&'a Model, Token);

impl Drop for Reliance<'_> {
    fn drop(&mut self) {
        self.0.relies(self.1, Duration::ZERO);
    }
}

/// An operator can end a session before the first fault, when a program must not fail yet. So a client that
/// has ended is replaced.
async fn program(client: &Client, model: &Model) -> Result {
    let _ = contend(client, model).await;
    loop {
        let next = client.reconnect().await?;
        let _ = contend(&next, model).await;
    }
}

/// Returns only when the client has ended.
async fn contend(client: &Client, model: &Model) -> Result {
    let activities = async {
        tokio::join!(
            client.repeat("hold", async || hold(client, model).await),
            client.repeat("intervene", async || intervene(client, model).await),
        )
    };
    client.run(activities).await
}

async fn audit(atomix: &Atomix, _: &Model) -> Result {
    let lock = atomix.lock("/lock").await?;
    expect("lock", (lock.holder().await?, lock.queue_len().await?), (None, 0))
}

/// Holds the lock. A holder that ignores a revocation relies on the validity that its session has promised.
async fn hold(client: &Client, model: &Model) -> Result {
    let guard = client.atomix.lock("/lock").await?.lock().await?;
    let session = client.session().await?;
    let token = guard.token();
    if let Some((earlier, until)) = model.holder.get().filter(|(earlier, _)| *earlier < token) {
        assert!(until <= now(), "{token} is granted while {earlier} is relied on");
    }
    if guard.valid_for().is_zero() {
        return Ok(());
    }
    let _reliance = Reliance(model, token);
    let mut promised = lasts_until(&*session);
    model.relies(token, promised);
    let _ = timeout(client.millis(0..2_000), guard.lost()).await;

    match guard.loss() {
        Some(Loss::Revoked) => {
            assert!(model.revoked.borrow().contains(&token), "no operator has named {token}");
            if !client.one_in(3) {
                mark("revocation.heeded");
                return Ok(());
            }
        }
        Some(Loss::SessionEnded(SessionEnd::EndedByOperator)) => mark("loss.ended_by_operator"),
        _ => return Ok(()),
    }
    while !session.state().is_final() {
        promised = promised.max(lasts_until(&*session));
        model.relies(token, promised);
        sleep(Duration::from_millis(100)).await;
    }
    if session.end() == Some(SessionEnd::RevocationIgnored) {
        mark("revocation.ignored");
    }
    sleep(promised.saturating_sub(now())).await;
    Ok(())
}

/// Revokes the lock from the holder that it has seen, or ends that holder's session.
async fn intervene(client: &Client, model: &Model) -> Result {
    let Some(holder) = client.atomix.lock("/lock").await?.holder().await? else { return Ok(()) };
    if !client.has_faults() {
        return Ok(());
    }
    sleep(client.millis(0..1_000)).await;
    if client.one_in(6) && holder.session != client.session().await?.id() {
        if let Some(ending) = client.atomix.end_session(holder.session).await? {
            ending.completed().await?;
            mark("session.ended");
        }
        return Ok(());
    }
    model.revoked.borrow_mut().push(holder.token);
    let Revoked::Begun(handover) =
        client.atomix.revoke("/lock", Revocation::new().token(holder.token)).await?
    else {
        mark("revocation.too_late");
        return Ok(());
    };
    handover.completed().await?;
    mark("revocation.completed");
    let next = client.atomix.lock("/lock").await?.holder().await?;
    assert!(next.is_none_or(|next| next.token > holder.token), "{holder:?} still holds the lock");
    Ok(())
}
