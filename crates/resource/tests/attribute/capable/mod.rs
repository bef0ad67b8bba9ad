//! Tests that a resource defined with `#[resource]` can take part in transactions, accept fenced writes, and
//! act as the lock that fences another resource.

use std::collections::BTreeMap;
use std::sync::Arc;

use atomix_resource::fencing::{FenceRefusal, FencingToken};
use atomix_resource::prelude::*;
use atomix_resource::{Index, Session, Transaction, TransactionError};
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

use crate::attribute::{DistributedShelf, Refusal, Room, Shelf, parcel};

/// A lock with two holders at once.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Booths(BTreeMap<u8, Index>);

#[resource(kind = "test/booths", handle = pub(crate) DistributedBooths)]
impl Booths {
    #[command(1, repeatable)]
    fn enter(&mut self, cx: &mut CommandContext<'_>, booth: u8) -> FencingToken {
        let token = cx.grant_token();
        self.0.insert(booth, token);
        FencingToken { lock: cx.resource(), token }
    }

    #[held_tokens]
    fn tokens(&self) -> Vec<Index> {
        self.0.values().copied().collect()
    }
}

/// A lock with one holder. Its operations have names that the generated code uses too.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Baton;

#[resource(kind = "test/baton", handle = pub(crate) DistributedBaton)]
impl Baton {
    #[command(1)]
    fn within(&mut self, cx: &mut CommandContext<'_>) -> FencingToken {
        FencingToken { lock: cx.resource(), token: cx.grant_token() }
    }

    #[query(2)]
    fn echo(&self, expected: Opaque<u8>, scope: u8) -> (Opaque<u8>, u8) {
        (expected, scope)
    }

    #[query(3)]
    fn size(&self) -> u8 {
        1
    }

    #[command(4)]
    fn require_size(&mut self) -> Result<(), Vec<u8>> {
        Err(vec![1, 2])
    }
}

fn shelves() -> (Arc<dyn Session>, [DistributedShelf; 2]) {
    let session = Loopback::new(Registry::new().with::<Shelf>().with::<Booths>().with::<Baton>()).session();
    let shelves =
        ["/a", "/b"].map(|path| ready(DistributedShelf::open(&session, path, &Room { parcels: 1 })));
    (session, shelves.map(|shelf| shelf.expect("it opens")))
}

#[test]
fn a_parcel_moves_between_two_shelves_or_stays() {
    let (_, [a, b]) = shelves();
    ready(a.put(7, parcel("Ada"))).unwrap();
    let moved = || {
        ready(Transaction::run(async |txn| {
            let found = a.within(&txn).get(7).await?.expect("a parcel").read().unwrap();
            a.within(&txn).clear();
            Ok(b.within(&txn).put(7, found))
        }))
    };
    ready(b.put(1, parcel("Bob"))).unwrap();
    let error = moved().expect_err("the shelf is full");
    assert_eq!(error.reason().and_then(|reason| reason.downcast_ref()), Some(&Refusal::Full(1)));
    let TransactionError::Refused(part, refusal) = error else { panic!("{error}") };
    assert_eq!((part.method(), part.path()), ("put", Some("/b")));
    assert_eq!(refusal.to_string(), Refusal::Full(1).to_string());
    assert!(ready(a.get(7)).unwrap().is_some());

    ready(b.clear()).unwrap();
    assert_eq!(moved().unwrap().get(), Ok(1));
    assert_eq!([&a, &b].map(|shelf| ready(shelf.get(7)).unwrap().is_some()), [false, true]);
}

#[test]
fn a_query_is_a_condition_and_a_second_command_must_be_repeatable() {
    let (_, [a, b]) = shelves();
    ready(a.put(7, parcel("Ada"))).unwrap();
    for (number, is_met) in [(7, false), (8, true)] {
        let txn = Transaction::new();
        a.within(&txn).require_get(number, &None);
        b.within(&txn).put(1, parcel("Bob"));
        let outcome = ready(txn.commit());
        assert_eq!(matches!(outcome, Err(TransactionError::Unmet(_))), !is_met, "{outcome:?}");
        assert_eq!(ready(b.get(1)).unwrap().is_some(), is_met);
    }
    let txn = Transaction::new();
    a.within(&txn).clear();
    a.within(&txn).put(1, parcel("Bob"));
    let error = ready(txn.commit()).unwrap_err();
    assert!(error.is_not_done() && error.to_string().contains("repeatable"), "{error}");
    assert!(ready(a.get(7)).unwrap().is_some());
}

#[test]
fn names_of_operations_do_not_collide_with_those_for_transactions() {
    let (session, _) = shelves();
    let baton = ready(DistributedBaton::open(&session, "/baton")).unwrap();
    let txn = Transaction::new();
    let scope = Within::within(&baton, &txn);
    assert_eq!(ready(scope.echo(1, 2)).unwrap().1, 2);
    scope.require_echo(1, 2, &(Opaque::new(&1).unwrap(), 2));
    scope.require_size();
    let error = ready(txn.commit()).unwrap_err();
    assert!(error.to_string().ends_with("(`require_size` at /baton) was refused: [1,2]"), "{error}");
}

#[test]
fn an_own_lock_fences_an_own_resource() {
    let (session, [shelf, _]) = shelves();
    let baton = ready(DistributedBaton::open(&session, "/baton")).unwrap();
    let booths = ready(DistributedBooths::open(&session, "/booths")).unwrap();
    let [old, new] = [(); 2].map(|()| ready(baton.within()).unwrap());
    let [left, replaced, right] = [0, 1, 1].map(|booth| ready(booths.enter(booth)).unwrap());
    for (token, is_held) in [(old, false), (new, true), (left, true), (replaced, false), (right, true)] {
        let outcome = ready(shelf.fenced(&token).clear());
        let is_refused = matches!(outcome, Err(ResourceError::Fenced(FenceRefusal::OutOfDate { .. })));
        assert_eq!((outcome.is_ok(), is_refused), (is_held, !is_held), "{token:?}: {outcome:?}");

        let txn = Transaction::new();
        shelf.fenced(&token).within(&txn).clear();
        assert_eq!(ready(txn.commit()).is_ok(), is_held, "{token:?}");
    }
}

/// Hides its `Result` behind an alias, and reuses a query in a command.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Purse(u8);

type Paid = Result<u8, String>;

#[resource(kind = "test/purse", handle = pub(crate) DistributedPurse, revision = 3)]
impl Purse {
    #[command(1, repeatable)]
    fn pay(&mut self, amount: u8) -> Paid {
        self.0 = self.0.checked_add(amount).ok_or("too much")?;
        Ok(self.0)
    }

    #[command(2)]
    fn revision_of_a_query(&mut self, cx: &mut CommandContext<'_>) -> u16 {
        cx.query_context().revision()
    }
}

#[test]
fn an_error_behind_an_alias_refuses_and_a_reused_query_has_the_agreed_revision() {
    let session = Loopback::new(Registry::new().with::<Purse>()).session();
    let purse = ready(DistributedPurse::open(&session, "/purse")).unwrap();
    let txn = Transaction::new();
    purse.within(&txn).pay(200);
    purse.within(&txn).pay(200);
    let error = ready(txn.commit()).unwrap_err().to_string();
    assert_eq!(error, "not done: part 2 (`pay` at /purse) was refused: \"too much\"");
    assert_eq!(ready(purse.pay(1)), Ok(Ok(1)));
    assert_eq!(ready(purse.revision_of_a_query()), Ok(3));
}
