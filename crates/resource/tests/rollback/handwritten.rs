//! Tests rollbacks of a resource that is written without the attribute, and uses the postcard encoding.

use atomix_resource::fencing::{Fenced, Fences, FencingToken, Guarded};
use atomix_resource::{
    Apply, BadConfiguration, CommandContext, Handle, NoEvent, Registry, Resource, Sharing, Transaction,
    operations,
};
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a tally.
    struct TallyOperations;
    commands {
        1: Refuse() -> Result<(), ()> [repeatable],
        // The response `true` has the same bytes as `Err(())`.
        2: Accept() -> bool [repeatable],
        3: Count() -> u32,
    }
    queries {}
    fenced { 4: Refuse }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tally {
    count: u32,
    fences: Fences,
}

impl Resource for Tally {
    const KIND: &'static str = "test/tally";
    type Operations = TallyOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Tally::default())
    }
}

impl Guarded for Tally {
    fn fences(&mut self) -> &mut Fences {
        &mut self.fences
    }
}

impl Apply<Refuse> for Tally {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Refuse) -> Result<(), ()> {
        self.count += 100;
        Err(())
    }
}

impl Apply<Accept> for Tally {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Accept) -> bool {
        self.count += 1;
        true
    }
}

impl Apply<Count> for Tally {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Count) -> u32 {
        self.count
    }
}

fn tally() -> Handle<Tally> {
    let session = Loopback::new(Registry::new().with::<Tally>()).session();
    ready(Handle::open(&session, "/tally", &(), Sharing::Shared)).expect("it opens")
}

#[test]
fn m9_the_type_of_the_response_decides_whether_a_command_is_rolled_back() {
    let tally = tally();
    let (index, _) = ready(tally.command(&Accept {})).unwrap();
    assert_eq!(ready(tally.command(&Refuse {})).unwrap().1, Err(()));
    let token = FencingToken { lock: tally.resource(), token: index };
    assert_eq!(ready(tally.command(&Fenced { token, operation: Refuse {} })).unwrap().1, Ok(Err(())));
    assert_eq!(ready(tally.command(&Count {})).unwrap().1, 1);
}

#[test]
fn m9_a_refusal_is_rolled_back_even_if_its_transaction_commits() {
    let tally = tally();
    let txn = Transaction::new();
    let scope = tally.within(&txn);
    scope.effect("accept", &Accept {});
    scope.effect("refuse", &Refuse {});
    scope.effect("accept", &Accept {});
    ready(txn.commit()).unwrap();
    assert_eq!(ready(tally.command(&Count {})).unwrap().1, 2);
}
