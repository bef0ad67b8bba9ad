use atomix_resource::delegation::{Held, Standing};
use atomix_resource::grant::Wait;
use atomix_resource::management::{Deleted, delete};
use atomix_testkit::loopback::ready;
use test_histories::{Client, PATH, State, Step};

use crate::lock::Lock;
use crate::lock::operations::{Acquire, Inspect, LockOperations, Share, Shares};
use crate::tests::support::model::{Model, Subject, run, wait};

const READ: u32 = 1;
const WRITE: u32 = u32::MAX;

impl Subject for Lock {
    fn take(client: &Client<Self>, model: &mut Model, step: &Step) {
        let wait = wait(step);
        match step.name {
            "Acquire" => assert_eq!(client.run(Acquire { wait }), model.request(client, WRITE, wait)),
            "Share" => assert_eq!(client.run(Share { wait }), model.request(client, READ, wait)),
            "Inspect" | "Shares" => Self::check(client, model),
            _ => step.unknown(),
        }
    }

    fn check(client: &Client<Self>, model: &Model) {
        let found = client.ask(Inspect {});
        let readers = client.ask(Shares {});
        let expected = model.granted.iter().filter(|grant| grant.wants == READ).count();
        assert_eq!((found.waiting, readers), (model.waiting.len() as u64, expected as u32));
        let writer = model.granted.iter().find(|grant| grant.wants == WRITE);
        assert_eq!(found.holder.map(|(session, _)| session), writer.map(|grant| grant.session));
    }
}

// Rule: L6
#[test]
fn a_read_write_lock_does_what_its_model_does() {
    let weights = [("Acquire", 4), ("Share", 7), ("Leave", 8), ("Advance", 2), ("EndSession", 2)];
    test_histories::check(LockOperations::LIST, &weights, |_, steps| run::<Lock>(WRITE, &(), steps));
}

#[test]
fn a_delegated_session_gets_a_token_only_as_a_writer() {
    for is_writer in [false, true] {
        let loopback = crate::register::loopback();
        let client = Client::<Lock>::open(&loopback, &());
        let wait = Wait::No;
        _ = if is_writer { client.run(Acquire { wait }) } else { client.run(Share { wait }) };
        let standing = State::read(&loopback.snapshot()).standing(&client.handle, client.sequence());
        assert_eq!(
            standing,
            Standing::Held(Held { token: is_writer.then(|| client.index()), ..Held::default() })
        );
    }
}

#[test]
fn a_revoked_writer_does_not_count_as_readers() {
    let loopback = crate::register::loopback();
    let client = Client::<Lock>::open(&loopback, &());
    _ = client.run(Acquire { wait: Wait::No });
    assert_eq!(ready(delete(&loopback.session(), PATH, true)), Ok(Deleted::Revoking));
    assert_eq!(client.ask(Shares {}), 0);
}
