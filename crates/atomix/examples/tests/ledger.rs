//! Tests the ledger against a simple model, without starting a cluster.

use std::collections::BTreeMap;

use atomix::resource::{CallError, Registry};
use atomix_testkit::loopback::{Loopback, ready};

use super::{Ledger, LedgerState, Refusal};

fn registry() -> Registry {
    Registry::new().with::<LedgerState>()
}

fn ledger(cluster: &Loopback) -> Ledger {
    ready(Ledger::open(&cluster.session(), "/ledger")).expect("a ledger")
}

#[test]
fn the_ledger_does_what_a_naive_model_does() {
    let cluster = Loopback::new(registry());
    let bank = ledger(&cluster);
    let mut model = BTreeMap::<String, u64>::new();
    let mut chance = 7_u64;
    for _ in 0..500 {
        chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let (from, to, cents) = ((chance >> 33) % 4, (chance >> 40) % 4, (chance >> 50) % 20);
        let from = from.to_string();
        let to = to.to_string();
        if chance >> 63 == 0 {
            *model.entry(to.clone()).or_default() += cents;
            assert_eq!(ready(bank.deposit(to.clone(), cents)), Ok(model[&to]));
            continue;
        }
        let balance = model.get(&from).copied().unwrap_or(0);
        let expected = if balance < cents {
            Err(CallError::Refused(Refusal::Overdrawn { balance }))
        } else if from == to {
            Ok(balance)
        } else {
            *model.entry(to.clone()).or_default() += cents;
            model.insert(from.clone(), balance - cents);
            Ok(balance - cents)
        };
        assert_eq!(ready(bank.transfer(from, to, cents)), expected);
        cluster.snapshot_and_restore(registry());
    }
}

#[test]
fn a_client_that_watches_gets_events() {
    let cluster = Loopback::new(registry());
    let [bank, till] = [ledger(&cluster), ledger(&cluster)];
    let mut payments = bank.events();
    ready(bank.watch()).expect("a watch");
    ready(till.deposit("ada".into(), 5)).expect("a deposit");
    assert_eq!(ready(till.transfer("ada".into(), "shop".into(), 2)), Ok(3));
    assert_eq!(ready(payments.next()).expect("an event").cents, 2);
}

#[test]
fn a_transfer_that_fails_halfway_loses_no_money() {
    let bank = ledger(&Loopback::new(registry()));
    ready(bank.deposit("ada".into(), 5)).expect("a deposit");
    ready(bank.deposit("shop".into(), u64::MAX)).expect("a deposit");
    let refused = ready(bank.transfer("ada".into(), "shop".into(), 2));
    assert_eq!(refused, Err(CallError::Refused(Refusal::TooMuch)));
    assert_eq!(ready(bank.balance("ada".into())), Ok(Some(5)));
}

#[test]
fn released_operations_stay() {
    assert_eq!(Ledger::operations(), include_str!("operations.txt"));
}
