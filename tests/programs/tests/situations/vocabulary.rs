//! Checks that the API supports the code that a Rust programmer would naturally write first. Most of these
//! functions only have to compile.

use std::net::SocketAddr;
use std::time::Duration;

use atomix::resource::ValueWatch;
use atomix::resource::prelude::*;
use atomix::*;
use futures_core::Stream;
use serde::{Deserialize, Serialize};

#[expect(dead_code, reason = "it has to compile")]
async fn servers_in_any_form(texts: Vec<String>, literals: &[&str], socket: SocketAddr) -> Result<(), Error> {
    Atomix::connect("host:8701").await?;
    Atomix::connect(&texts[0]).await?;
    Atomix::connect(socket).await?;
    Atomix::connect(&texts).await?;
    Atomix::connect(literals).await?;
    Atomix::builder().connect(format!("host:{}", 8701)).await?;
    _ = Replica::builder(&texts[0]).join("host:8701").await?;
    // The released forms.
    Atomix::connect(["host:8701"]).await?;
    Atomix::connect::<&str>([]).await?;
    Atomix::connect(texts.iter().map(String::as_str)).await?;
    tokio::spawn(async move { Atomix::connect(texts.iter().map(String::as_str)).await });
    Ok(())
}

#[expect(dead_code, reason = "it has to compile")]
async fn a_released_generic_caller<A: Into<Address>>(servers: impl IntoIterator<Item = A>) -> bool {
    Atomix::connect(servers).await.is_ok()
}

#[expect(dead_code, reason = "it has to compile")]
async fn every_error_fits(atomix: Atomix, member: GroupMember<String>) -> Result<(), Error> {
    member.data()?;
    atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
    atomix.open::<DistributedLock>("/job", &(), Sharing::Own).await?;
    let leadership = atomix.election("/leader").await?.on_election().await?.next().await?;
    leadership.run(async {}).await?;
    Fence::in_memory().check(leadership.epoch())?;
    Ok(())
}

#[expect(dead_code, reason = "it has to compile")]
fn a_program_without_async_code() -> Result<(), Error> {
    let cluster = Cluster::dev(3).join()?;
    let atomix = cluster.client().join()?;
    let election = atomix.election("/leader").join()?;
    let leadership = election.on_election().join()?.next().join()?;
    leadership.run(async {}).join()?;
    leadership.lost().join();
    atomix.semaphore("/slots", 1).join()?.acquire(1).join()?.lost().join();
    election.watch().join()?.next().join()?;
    atomix.topic::<u32>("/news").join()?.on_message().join()?.next().join()?;
    atomix.set::<u32>("/set").join()?.watch().join()?.next().join()?;
    _ = atomix.group::<()>("/web").join()?.on_leave().join()?.next().join()?;
    _ = atomix.bus("/bus").join()?.consumer::<u32, u32>("name").join()?.next().join()?;
    Ok(())
}

#[test]
fn all_that_has_next_is_a_stream() {
    fn stream<S: Stream + Send + Unpin>() {}
    stream::<Elections>();
    stream::<ValueWatch<u32>>();
    stream::<Values<u32>>();
    stream::<QueueStream<u32>>();
    stream::<Consumer<u32, u32>>();
    stream::<MemberStream<GroupMember<()>>>();
}

/// It has no sensible default, and is not `Clone`.
#[derive(Serialize, Deserialize)]
struct Rate {
    pause: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
struct Limiter {
    pause: Duration,
    last: ClusterTime,
}

#[resource(kind = "test/limiter", handle = pub(self) DistributedLimiter, event = ClusterTime)]
impl Limiter {
    #[create]
    fn new(rate: Rate) -> Self {
        Limiter { pause: rate.pause, last: ClusterTime::ZERO }
    }

    #[command(1)]
    fn pass(&mut self, cx: &mut CommandContext<'_>) {
        self.last = cx.time();
        let caller = cx.caller();
        cx.publish([caller], &self.last);
    }

    #[query(2)]
    fn is_open(&self, cx: &QueryContext) -> bool {
        cx.time() - self.last >= self.pause
    }
}

#[tokio::test]
async fn a_configuration_needs_no_default() -> atomix_sim::Result {
    let cluster = atomix_sim::cluster(1).registry(Registry::with::<Limiter>).await?;
    let atomix = cluster.client().await?;
    let missing = atomix.get::<DistributedLimiter>("/api").await.expect_err("it has no rate");
    assert_eq!(missing, Error::Resource(ResourceError::BadConfiguration("/api".into())));
    let rate = Rate { pause: Duration::from_secs(3_600) };
    DistributedLimiter::open(&atomix.session().await?, "/api", &rate).await?.pass().await?;
    assert!(!atomix.get::<DistributedLimiter>("/api").await?.is_open().await?);
    let limiter = atomix.get::<DistributedLimiter>("/api").await?;
    let mut passes = limiter.resubscribing_events(|limiter| limiter.pass()).await?;
    assert!(matches!(passes.next().await?, StreamItem::Value(_)));
    let rate = Rate { pause: Duration::ZERO };
    assert!(
        atomix.open::<DistributedLimiter>("/free", &rate.into(), Sharing::Shared).await?.is_open().await?
    );
    Ok(())
}

#[tokio::test]
async fn one_text_names_one_or_several_servers() -> atomix_sim::Result {
    let cluster = atomix_sim::cluster(1).await?;
    cluster.client_builder().connect(cluster.addresses()[0].as_str()).await?;
    let malformed = cluster.client_builder().connect("").await.expect_err("it names no server");
    assert!(malformed.is_not_done(), "{malformed}");
    Ok(())
}

#[test]
fn a_request_of_the_bus_is_unwind_safe_as_released() {
    fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<messaging::bus::Request<u32, u32>>();
}
