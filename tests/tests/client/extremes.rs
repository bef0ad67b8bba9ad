//! Checks that a value that is too large or too deeply nested fails only its own call, and doesn't affect
//! servers, sessions or locks.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix::resource::encoding::Any;
use atomix::resource::{
    Answer, Apply, BadConfiguration, CommandContext, Effect, Handle, HasEffect, QueryContext, Resource,
    Sharing, limits,
};
use atomix::{Atomix, Consistency, NotDone, Replica, ResourceError};
use atomix_cli::cluster::free_addresses;
use atomix_protocol::envelope::{Envelope, OpenResource, Operation};
use atomix_transport::{Connection, Listener, Transport, TransportError};
use atomix_transport_tcp::{TcpOptions, TcpTransport};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

/// Large replies take long on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Default, Serialize, Deserialize)]
enum Tree {
    #[default]
    Leaf,
    Node(Box<Tree>),
}

impl Tree {
    fn grown(self, levels: usize) -> Tree {
        (0..levels).fold(self, |inner, _| Tree::Node(Box::new(inner)))
    }

    fn levels(&self) -> usize {
        match self {
            Tree::Leaf => 0,
            Tree::Node(inner) => 1 + inner.levels(),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Measure(Tree);
#[derive(Serialize, Deserialize)]
struct Count(Vec<()>);
#[derive(Serialize, Deserialize)]
struct Grow(usize);
#[derive(Serialize, Deserialize)]
struct Drain(usize);
#[derive(Serialize, Deserialize)]
struct Announce(usize);
#[derive(Serialize, Deserialize)]
struct Read(usize);
#[derive(Serialize, Deserialize)]
struct Whole;

atomix::resource::operations! {
    struct GardenOperations;
    commands { 1: Measure -> usize, 2: Count -> usize, 3: Grow -> usize, 4: Drain -> String, 5: Announce -> () }
    queries { 6: Read -> String, 7: Whole -> Tree }
}

#[derive(Clone, Serialize, Deserialize)]
struct Garden(Tree);

impl Resource for Garden {
    const KIND: &'static str = "test/garden";
    type Operations = GardenOperations;
    type Configuration = Tree;
    type Event = String;

    fn create(tree: Tree) -> Result<Self, BadConfiguration> {
        Ok(Garden(tree))
    }
}

impl Apply<Measure> for Garden {
    fn apply(&mut self, _: &mut CommandContext<'_>, Measure(tree): Measure) -> usize {
        tree.levels()
    }
}

impl Apply<Count> for Garden {
    fn apply(&mut self, _: &mut CommandContext<'_>, Count(items): Count) -> usize {
        items.len()
    }
}

impl Apply<Grow> for Garden {
    fn apply(&mut self, _: &mut CommandContext<'_>, Grow(levels): Grow) -> usize {
        self.0 = std::mem::take(&mut self.0).grown(levels);
        self.0.levels()
    }
}

impl Apply<Drain> for Garden {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Drain(bytes): Drain) -> String {
        self.apply(cx, Grow(1));
        "x".repeat(bytes)
    }
}

impl Apply<Announce> for Garden {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Announce(bytes): Announce) {
        let caller = cx.caller();
        cx.publish([caller], &"x".repeat(bytes));
    }
}

impl Answer<Read> for Garden {
    fn answer(&self, _: &QueryContext, Read(bytes): Read) -> String {
        "x".repeat(bytes)
    }
}

impl Answer<Whole> for Garden {
    fn answer(&self, _: &QueryContext, Whole: Whole) -> Tree {
        self.0.clone()
    }
}

/// TCP that hides its limit. So the server tries to send any reply, as those of earlier versions do.
struct UnlimitedTcp(TcpTransport);

#[async_trait]
impl Transport for UnlimitedTcp {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        self.0.connect(address).await
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.0.listen(address).await
    }

    fn frame_bytes(&self) -> usize {
        usize::MAX
    }
}

struct Scene {
    replica: Replica,
    client: Atomix,
    garden: Handle<Garden>,
    directory: TempDir,
}

impl Scene {
    async fn new() -> Self {
        Self::over(Arc::new(TcpTransport::default())).await
    }

    async fn over(transport: Arc<dyn Transport>) -> Self {
        let address = free_addresses(1).expect("a port").remove(0);
        Self::start(transport, &address, tempfile::tempdir().expect("a directory")).await
    }

    async fn start(transport: Arc<dyn Transport>, address: &str, directory: TempDir) -> Self {
        let builder = Replica::builder(address).data_dir(directory.path()).transport(transport.clone());
        let replica =
            builder.registry(|kinds| kinds.with::<Garden>()).bootstrap([address]).await.expect("a server");
        let client =
            Atomix::builder().transport(transport).session_timeout(TIMEOUT).operation_timeout(TIMEOUT);
        let client = client.connect([address]).await.expect("a client");
        let session = client.session().await.expect("a session");
        let garden = Handle::open(&session, "/garden", &Tree::Leaf, Sharing::Shared).await.expect("opened");
        Scene { replica, client, garden, directory }
    }

    /// Submits bytes that this version's handles refuse to send.
    async fn submit(&self, envelope: Envelope) -> Result<(), ResourceError> {
        Ok(self.garden.session().submit(envelope.encode(), &mut |_| ()).await.map(drop)?)
    }

    async fn levels(&self) -> usize {
        self.garden.command(&Grow(0)).await.expect("the session goes on").1
    }

    async fn read(&self, bytes: usize) -> Result<usize, ResourceError> {
        Ok(self.garden.query(&Read(bytes), Consistency::Linearizable).await?.1.len())
    }
}

fn tree_bytes(levels: usize) -> bytes::Bytes {
    [vec![1; levels], vec![0]].concat().into()
}

#[tokio::test]
async fn a_leader_logs_no_argument_or_configuration_beyond_the_limits() {
    let scene = Scene::new().await;
    let operation =
        |number, body| Envelope::Operation(Operation { instance: scene.garden.instance(), number }, body);
    let path = "/deep".into();
    let kind = Garden::KIND.into();
    let open = OpenResource { path, kind, configuration: tree_bytes(100_000), sharing: Sharing::Own };
    let endless = atomix_protocol::codec::to_bytes(&u64::MAX);
    for envelope in
        [operation(1, tree_bytes(limits::NESTING + 1)), operation(2, endless), Envelope::Open(open)]
    {
        assert_eq!(scene.submit(envelope).await, Err(ResourceError::NotDone(NotDone::Malformed)));
    }
    assert_eq!(scene.submit(operation(1, tree_bytes(limits::NESTING))).await, Ok(()));
    assert_eq!(scene.garden.command(&Measure(Tree::Leaf.grown(5_000))).await.unwrap().1, 5_000);
}

#[tokio::test]
async fn a_handle_names_the_limit_of_an_argument() {
    let scene = Scene::new().await;
    let deep = std::mem::ManuallyDrop::new(Measure(Tree::Leaf.grown(100_000)));
    let error = scene.garden.command(&*deep).await.unwrap_err();
    assert_eq!(error.to_string(), "not done: it is more than 20000 levels deep");
    let error = scene.garden.command(&Count(vec![(); usize::MAX])).await.unwrap_err();
    assert_eq!(error.to_string(), "not done: it has more than 4194304 items without content");
}

#[tokio::test]
async fn a_state_that_shallow_commands_made_deep_is_backed_up_restored_and_deleted() {
    let scene = Scene::new().await;
    for _ in 0..4 {
        scene.garden.command(&Grow(50_000)).await.unwrap();
    }
    let whole = scene.garden.query(&Whole, Consistency::Linearizable).await;
    assert!(whole.is_err_and(|error| error.to_string().contains("deep")));
    // The server takes a snapshot for the backup, and starts from it.
    let place = tempfile::tempdir().unwrap();
    scene.client.save_backup(place.path().join("backup")).await.unwrap();
    let Scene { replica, directory, .. } = scene;
    let address = replica.address().to_string();
    replica.shutdown().await.unwrap();
    let scene = Scene::start(Arc::new(TcpTransport::default()), &address, directory).await;
    assert_eq!(scene.levels().await, 200_000);
    assert!(scene.client.delete("/garden").await.unwrap());
}

#[tokio::test]
async fn a_reply_that_fits_no_frame_fails_alone_and_the_command_counts_as_done() {
    let scene = Scene::new().await;
    let (large, behind) = (scene.garden.command(&Drain(5_000_000)), scene.garden.command(&Drain(3)));
    let error = large.await.unwrap_err();
    assert_eq!(error, ResourceError::ReplyTooLarge { bytes: 5_000_005, most: limits::REPLY_BYTES as u64 });
    assert_eq!((error.effect(), behind.await.unwrap().1.as_str()), (Effect::Done, "xxx"));
    assert_eq!(scene.read(5_000_000).await, Err(error));
    // The status and the length take five bytes.
    assert_eq!(scene.read(limits::REPLY_BYTES - 5).await, Ok(limits::REPLY_BYTES - 5));
    assert!(scene.read(limits::REPLY_BYTES - 4).await.is_err());
    assert_eq!(scene.levels().await, 2);
}

#[tokio::test]
async fn a_transport_with_longer_frames_carries_longer_replies() {
    let mut options = TcpOptions::default();
    options.frame_bytes = 8 << 20;
    assert_eq!(Scene::over(Arc::new(TcpTransport::new(options))).await.read(5_000_000).await, Ok(5_000_000));
}

#[tokio::test]
async fn a_client_gives_up_a_reply_at_which_the_server_closes_each_link() {
    let scene = Scene::over(Arc::new(UnlimitedTcp(TcpTransport::default()))).await;
    let calls = [3, 5_000_000, 3].map(|bytes| scene.garden.command(&Drain(bytes)));
    let mut effects = Vec::new();
    for call in calls {
        effects.push(call.await.err().map(|error| error.effect()));
    }
    assert_eq!(effects, [None, Some(Effect::Unknown), None]);
    let (large, small) = tokio::join!(scene.read(5_000_000), scene.read(3));
    assert_eq!((large, small), (Err(ResourceError::NotDone(NotDone::AnswerLost)), Ok(3)));
    assert_eq!(scene.levels().await, 3);
}

#[tokio::test]
async fn replies_that_together_exceed_the_queue_of_a_link_all_arrive() {
    let scene = Scene::new().await;
    let queries =
        Vec::from_iter((0..30).map(|_| scene.garden.query(&Read(3 << 20), Consistency::Linearizable)));
    for query in queries {
        assert_eq!(query.await.unwrap().1.len(), 3 << 20);
    }
    for command in Vec::from_iter((0..30).map(|_| scene.garden.command(&Drain(3 << 20)))) {
        assert_eq!(command.await.unwrap().1.len(), 3 << 20);
    }
}

#[tokio::test]
async fn an_event_that_fits_no_frame_is_missed_and_the_session_goes_on() {
    let scene = Scene::new().await;
    let (sender, events) = std::sync::mpsc::channel();
    let _subscription = scene.garden.events(move |_, event| drop(sender.send(event.map(|text| text.len()))));
    for bytes in [2_000_000, 5_000_000, 3] {
        scene.garden.command(&Announce(bytes)).await.unwrap();
    }
    assert_eq!(Vec::from_iter(events.try_iter()), [Ok(2_000_000), Err(ResourceError::Lagged), Ok(3)]);
}

#[tokio::test]
async fn errors_about_long_input_are_short() {
    let Scene { client, replica: _replica, directory: _directory, .. } = Scene::new().await;
    let long = "x".repeat(200_000);
    let keys_in_keys = (0..60).fold(Any::Null, |key, _| Any::Map(vec![(key, Any::Null)]));
    let mut errors = Vec::new();
    let mut note = |error: &dyn std::error::Error| errors.extend([error.to_string(), format!("{error:?}")]);
    for value in [Any::Text(long.clone()), keys_in_keys] {
        client.map::<String, Any>("/map").await.unwrap().put(&long, &value).await.unwrap();
        note(&client.map::<String, u8>("/map").await.unwrap().get(&long).await.unwrap_err());
        client.queue::<Any>("/queue").await.unwrap().push(&value).await.unwrap();
        note(&client.queue::<u8>("/queue").await.unwrap().pop().await.unwrap_err());
    }
    note(&client.lock(&long).await.unwrap_err());
    note(&client.exists(&long).await.unwrap_err());
    note(&client.delete(&long).await.unwrap_err());
    note(&Atomix::connect([long.as_str()]).await.unwrap_err());
    let lengths = Vec::from_iter(errors.iter().map(String::len));
    assert!(lengths.iter().all(|length| *length < 4_000), "{lengths:?}");
}

#[test]
fn data_that_do_not_fit_into_a_group_are_refused_with_that_reason() {
    use atomix::coordination::group::{DistributedMembershipGroup, GroupError, JoinRefusal};
    use atomix_testkit::loopback::{Loopback, ready};

    let loopback = Loopback::new(atomix::coordination::register(atomix::resource::Registry::new()));
    let open = || ready(DistributedMembershipGroup::<String>::open(&loopback.session(), "/group")).unwrap();
    let one = open();
    let other = open();
    let half = "x".repeat(600_000);
    _ = ready(one.join_with(&half)).unwrap();
    assert_eq!(ready(other.set_data(&half)), Err(GroupError::NoMember));
    _ = ready(other.join()).unwrap();
    assert_eq!(ready(other.set_data(&half)), Err(GroupError::NotJoined(JoinRefusal::Full)));
}
