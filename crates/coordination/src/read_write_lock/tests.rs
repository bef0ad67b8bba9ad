use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Call, Consistency, Handle, Sequence};
use atomix_testkit::loopback::ready;
use proptest::prelude::*;

use crate::lock::Lock;
use crate::lock::operations::{Acquire, Inspect, Share, Shares};
use crate::tests::support::model::{Model, Subject, run, steps};

const READ: u32 = 1;
const WRITE: u32 = u32::MAX;

impl Subject for Lock {
    fn request(
        handle: &Handle<Self>,
        shares: u32,
        wait: Wait,
        numbered: impl FnMut(Sequence),
    ) -> Call<Verdict<()>> {
        match shares {
            READ => handle.command_numbered(&Share { wait }, numbered),
            _ => handle.command_numbered(&Acquire { wait }, numbered),
        }
    }

    fn check(handle: &Handle<Self>, model: &Model) {
        let (_, found) = ready(handle.query(&Inspect {}, Consistency::Linearizable)).unwrap();
        let (_, readers) = ready(handle.query(&Shares {}, Consistency::Linearizable)).unwrap();
        let expected = model.granted.iter().filter(|grant| grant.wants == READ).count();
        assert_eq!((found.waiting, readers), (model.waiting.len() as u64, expected as u32));
        let writer = model.granted.iter().find(|grant| grant.wants == WRITE);
        assert_eq!(found.holder.map(|(session, _)| session), writer.map(|grant| grant.session));
    }
}

proptest! {
    #[test]
    fn a_read_write_lock_does_what_its_model_does(steps in steps(&[READ, READ, WRITE])) {
        run::<Lock>(WRITE, &(), steps);
    }
}
