//! Tests deeply nested values in custom resources.

use atomix_protocol::envelope::{Envelope, OpenResource, Operation};
use atomix_resource::prelude::*;
use atomix_resource::{
    Apply, BadConfiguration, Bytes, ClusterTime, Effect, HasEffect, Index, InstanceId, NoEvent, Resource,
    Sequence, Sharing, StateMachine,
};
use atomix_session::{Published, Timers};
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Nest(Vec<Nest>);

impl Nest {
    fn levels(&self) -> u32 {
        self.0.first().map_or(0, |inner| 1 + inner.levels())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Hedge(Nest);

#[resource(kind = "test/hedge", handle = pub(crate) DistributedHedge, event = Nest)]
impl Hedge {
    #[command(1)]
    fn grow(&mut self, levels: u32) -> u32 {
        self.0 = (0..levels).fold(std::mem::take(&mut self.0), |inner, _| Nest(vec![inner]));
        self.0.levels()
    }

    #[command(2)]
    fn replace(&mut self, cx: &mut CommandContext<'_>, nest: Nest) -> Nest {
        let caller = cx.caller();
        cx.publish([caller], &self.0);
        std::mem::replace(&mut self.0, nest)
    }

    #[command(3)]
    fn acquire(&mut self, cx: &mut CommandContext<'_>) -> Index {
        cx.grant_token()
    }

    /// Recurses through the whole state, like a lock that keeps its holders in a tree.
    #[held_tokens]
    fn tokens(&self) -> Vec<Index> {
        vec![Index(self.0.clone().levels().into())]
    }
}

#[test]
fn a_deep_state_can_list_its_held_tokens() {
    let cluster = Loopback::new(Registry::new().with::<Hedge>());
    let hedge: DistributedHedge =
        ready(atomix_resource::open(&cluster.session(), "/hedge", &(), Sharing::Shared)).unwrap();
    assert_eq!(ready(hedge.grow(200_000)), Ok(200_000));
    // The registry asks for the held tokens when a custom resource grants one.
    ready(hedge.acquire()).unwrap();
}

#[test]
fn a_deep_self_describing_state_has_snapshots_and_a_deep_reply_or_argument_fails_alone() {
    let registry = || Registry::new().with::<Hedge>();
    let cluster = Loopback::new(registry());
    let hedge: DistributedHedge =
        ready(atomix_resource::open(&cluster.session(), "/hedge", &(), Sharing::Shared)).unwrap();
    assert_eq!(ready(hedge.grow(50_000)), Ok(50_000));
    cluster.snapshot_and_restore(registry());
    let deep = (0..100).fold(Nest::default(), |inner, _| Nest(vec![inner]));
    let error = ready(hedge.replace(deep)).unwrap_err();
    assert_eq!(error.to_string(), "not done: lists and maps are more than 64 levels deep");
    assert_eq!(ready(hedge.grow(1)), Ok(50_001));
    let error = ready(hedge.replace(Nest::default())).unwrap_err();
    assert!(error.effect() == Effect::Done && error.to_string().contains("128 levels"), "{error}");
    assert_eq!(ready(hedge.grow(1)), Ok(1));
}

#[derive(Serialize, Deserialize)]
struct Keep(Nest);

atomix_resource::operations! {
    struct ShelfOperations;
    commands { 1: Keep -> u32 }
    queries {}
}

#[derive(Clone, Serialize, Deserialize)]
struct Shelf(Nest);

impl Resource for Shelf {
    const KIND: &'static str = "test/shelf";
    type Operations = ShelfOperations;
    type Configuration = Nest;
    type Event = NoEvent;

    fn create(nest: Nest) -> Result<Self, BadConfiguration> {
        Ok(Shelf(nest))
    }
}

impl Apply<Keep> for Shelf {
    fn apply(&mut self, _: &mut CommandContext<'_>, Keep(nest): Keep) -> u32 {
        std::mem::replace(&mut self.0, nest).levels()
    }
}

/// Leaders of earlier versions have logged arguments of any depth.
#[test]
fn a_logged_argument_or_configuration_of_any_depth_takes_effect() {
    let nest = |levels: usize| Bytes::from([vec![1; levels], vec![0]].concat());
    let mut registry = Registry::new().with::<Shelf>();
    let levels = registry.kinds().into_iter().collect();
    let mut timers = Timers::default();
    let mut published = Published::default();
    let mut apply = |index, envelope: Envelope| {
        let (index, sequence, session) = (Index(index), Sequence(index), Some(SessionId(1)));
        let mut cx = atomix_session::Context::new(
            index,
            ClusterTime::ZERO,
            session,
            sequence,
            &levels,
            &mut timers,
            &mut published,
        );
        registry.apply(&mut cx, &envelope.encode())
    };
    let path = "/shelf".into();
    let kind = Shelf::KIND.into();
    apply(
        1,
        Envelope::Open(OpenResource { path, kind, configuration: nest(100_000), sharing: Sharing::Own }),
    );
    for (index, levels, before) in [(2, 5_000, 100_000u32), (3, 1_000_000, 5_000), (4, 0, 1_000_000)] {
        let keep = Envelope::Operation(Operation { instance: InstanceId(1), number: 1 }, nest(levels));
        assert_eq!(apply(index, keep), atomix_resource::Reply::ok(&before).into_bytes());
    }
}
