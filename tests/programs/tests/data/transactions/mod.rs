//! Tests transactions under faults, mainly with a simulated bank.
//!
//! | Module | Contents |
//! |---|---|
//! | [`bank`] | Accounts in two maps, and transactions that record what they do |
//! | [`teller`] | Every form of transfer, rejected transactions, audits, a view and a watch |
//! | [`history`] | The checker for strict serializability |
//! | [`workers`] | Tasks that increment a counter in the transaction that completes them |
//! | [`views`] | What a view shows while a transaction's events are still arriving |
//! | [`storm`] | Fault injection |

mod bank;
mod history;
mod storm;
mod teller;
mod views;
mod workers;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use atomix::{Atomix, ClientState, Error, Transaction};
use atomix_programs::PROGRAMS;
use atomix_sim::{Process, World, mark};

use self::bank::{Bank, Books, COMMITS, KEYS, MAX_ACCOUNTS, TOKEN};
use self::history::{Call, Outcome, Part};
use self::storm::{Storm, beat, retry};
use crate::data::program::{PATIENCE, Step, check, excuse};

const MARKS: &str = "transfer.closure transfer.builder transfer.once transfer.guarded account.closed \
    read.after_write read.plain run.after_commit run.after_read order order.done audit.ranges audit.joined \
    audit.in_steps refused.condition refused.conflict refused.add refused.guard refused.done view.sum \
    watch.change unknown.done unknown.not_done";

/// Number of beats with faults. Most runs are short, so that many seeds are cheap.
const BEATS: u32 = 7;
/// Number of accounts in the seeds whose transactions should collide.
const FEW_ACCOUNTS: usize = 4;

// Rule: M7 M8
#[test]
fn a_bank_is_strictly_serializable() {
    check(MARKS, 40, |world| {
        let accounts = if world.random(0..3) == 0 { FEW_ACCOUNTS } else { MAX_ACCOUNTS };
        let books = Rc::new(Books { accounts, crosses_maps: world.random(0..3) > 0, ..Books::default() });
        books.history.borrow_mut().watched = (0..accounts).step_by(2).collect();
        let working = Rc::new(RefCell::new(BTreeSet::new()));
        let shared = (books.clone(), working.clone());
        let storm = Storm::deploy(world, async move |process, atomix| {
            serve(process, &atomix, shared.0.clone(), &shared.1).await
        });
        world.run_until(PATIENCE, || books.is_open.get());
        let beats = if world.random(0..10) == 0 { 3 * BEATS } else { BEATS };
        storm.inject_faults(world, beats);
        working.borrow_mut().clear();
        world.run_until(PATIENCE, || working.borrow().len() == PROGRAMS.len());
        close(world, &books);
    });
}

/// Runs on each machine, and adds its name to `working` after each step without an error.
async fn serve(
    process: Process,
    atomix: &Atomix,
    books: Rc<Books>,
    working: &RefCell<BTreeSet<String>>,
) -> Step {
    let bank = Bank::open(process, atomix, books.clone()).await?;
    let is_first = process.name() == PROGRAMS[0];
    if is_first && !books.is_open.get() {
        bank.found().await?;
        books.is_open.set(true);
    }
    let view = if is_first { Some(bank.maps[0].view().await?) } else { None };
    let is_alive = || *atomix.states().borrow() != ClientState::Ended;
    let steps = async {
        while is_alive() {
            beat().await;
            if books.is_open.get()
                && !books.is_closed.get()
                && bank.serve(view.as_ref()).await.inspect_err(excuse).is_ok()
            {
                working.borrow_mut().insert(process.name());
            }
        }
    };
    let watches = async {
        while process.name() == PROGRAMS[1] && bank.watch().await.inspect_err(excuse).is_err() {
            beat().await;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = watches => {}
        () = steps => {}
    }
    Err(Error::SessionEnded)
}

/// Takes the journal together with the last state, and checks the history.
fn close(world: &mut World, books: &Rc<Books>) {
    let shared = books.clone();
    let (journal, parts) = world.complete("auditor", PATIENCE, async move |process| {
        let bank = retry(async || Bank::open(process, &process.atomix().await?, shared.clone()).await).await;
        retry(async || bank.count_orders().await).await;
        shared.is_closed.set(true);
        Ok(retry(async || take_journal(&bank).await).await)
    });
    let began = books.tick();
    let mut history = books.history.take();
    // As the last transaction, the audit must fit the last state.
    history.calls.push(Call { text: "the last audit".into(), began, outcome: Outcome::Unknown, parts });
    let journal = [journal, vec![history.calls.len() - 1]].concat();
    if let Err(finding) = history.check(KEYS, &journal) {
        panic!("not serializable: {finding}");
    }
    for (number, call) in history.calls.iter().enumerate().rev().skip(1) {
        match call.outcome {
            Outcome::Unknown if journal.contains(&number) => mark("unknown.done"),
            Outcome::Unknown => mark("unknown.not_done"),
            Outcome::NotDone => mark("checked.not_done"),
            Outcome::Done(..) => mark("checked.done"),
            Outcome::Read(_) => mark("checked.read"),
        }
    }
}

/// Empties the journal. Returns it, and the reads of the state at that point.
async fn take_journal(bank: &Bank) -> Step<(Vec<usize>, Vec<Part>)> {
    let (numbers, parts) = Transaction::run(async |txn| {
        let maps = bank.maps.each_ref().map(|map| map.within(&txn).entries());
        let journal = bank.journal.within(&txn);
        let signed = journal.len();
        let commits = bank.commits.within(&txn).get();
        let token = bank.token.within(&txn).get();
        let mut parts = vec![Part::Is(COMMITS, commits.await?), Part::Is(TOKEN, token.await?.unwrap_or(0))];
        for (map, entries) in maps.into_iter().enumerate() {
            let balances = bank.balances(map, &entries.await?);
            parts.extend(balances.into_iter().map(|(account, balance)| Part::Is(account, balance)));
        }
        Ok((Vec::from_iter((0..signed.await?).map(|_| journal.pop())), parts))
    })
    .await?;
    let number = |popped: &atomix::Deferred<Option<usize>>| Ok(popped.get()?.expect("the journal's length"));
    Ok((numbers.iter().map(number).collect::<Step<_>>()?, parts))
}
