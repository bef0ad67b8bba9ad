//! Sends every type of frame on every stage of a connection, and compares the server's reactions with
//! `frame_table.txt`. The table holds raw bytes, so it doesn't depend on the encoder.
//!
//! After a deliberate change, or after you add a row, run this test with `UPDATE=1` and review the difference.

use std::time::Duration;

use atomix_engine::{
    AutopilotOptions, Engine, Input, Notice, Options, Output, Recovered, StateLoader, StateMachineCall,
};
use atomix_protocol::access::AccessToken;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::{BootNonce, DecodeError, EntryNumber, LinkId, LocalTime, MemberKind, SessionId};
use atomix_session::{
    Access, Action, Context, KindLevel, QueryContext, RestoreError, Slice, SnapshotSource, StandIn,
    StateMachine, TimerId, Usage,
};
use bytes::Bytes;

use crate::support::single_server::{SingleServer, address, client, configuration, on_disk, peer};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rules/frame_table.txt");
const TABLE: &str = include_str!("frame_table.txt");

type Setup = fn() -> Scene;

/// The columns of the table. The digits are for a server whose state is lent to a call, and the capital
/// letters from `V` on repeat a stage with one more byte after the frame.
const STAGES: &[(char, Setup)] = &[
    ('a', || Scene::on(SingleServer::member(3), |rig| last_dial(rig))),
    ('b', surveying),
    ('c', || member(|options| options.address = address(9)).then(|rig, _| rig.dialed(&address(1)))),
    ('d', checking_address),
    ('e', || guarded(true).greeting("manager")),
    ('f', || guarded(true).greeting("stranger")),
    ('g', dialed),
    ('h', || awaiting_introduction().hears("relayed-client")),
    ('i', || accepted_peer().then(|rig, _| rig.greeted_by(Hello { boot_nonce: BootNonce(77), ..peer(2) }))),
    ('j', || Scene::on(SingleServer::empty(3), |rig| rig.greeted_by(newcomer()))),
    ('k', || Scene::on(SingleServer::empty(3), |rig| rig.dialed(&address(2))).greeted(newcomer())),
    ('l', || guarded(true).greeting("manager").greeted(newcomer())),
    ('m', || guarded(true).greeting("user").greeted(newcomer())),
    ('n', accepted_peer),
    ('o', dialed_peer),
    ('p', || guarded(true).then(|rig, _| rig.greeted_by(peer(2)))),
    ('q', || dialed_peer().then(|rig, _| rig.greeted_by(client(None)))),
    ('r', || guarded(true).client("manager")),
    ('s', || guarded(true).client("user")),
    ('t', || guarded(true).client("manager").hears("open")),
    ('u', || guarded(true).client("user").hears("open")),
    ('v', relay_waiting),
    ('w', relay_connecting),
    ('x', || relay_connecting().hears("relay-hello")),
    ('y', checking_token),
    ('z', awaiting_introduction),
    ('1', || guarded(true).lent().client("manager")),
    ('2', || guarded(true).lent().client("user")),
    ('3', || guarded(true).lent().then(|rig, _| rig.greeted_by(peer(2)))),
    ('4', || guarded(true).lent().greeting("manager").greeted(newcomer())),
    ('5', || guarded(false).client("manager").lent()),
    ('6', || guarded(false).client("user").lent()),
    ('7', || guarded(false).greeting("manager").lent()),
    ('V', || guarded(true).greeting("manager").with_extra_byte()),
    ('W', || guarded(true).client("manager").with_extra_byte()),
    ('X', || accepted_peer().with_extra_byte()),
    ('Y', || awaiting_introduction().with_extra_byte()),
];

/// A server, and the connection on which it is about to receive a frame.
struct Scene {
    rig: SingleServer,
    link: LinkId,
    call: Option<StateMachineCall>,
    extra: &'static [u8],
}

impl Scene {
    fn on(rig: SingleServer, link: impl FnOnce(&mut SingleServer) -> LinkId) -> Self {
        Scene { rig, link: LinkId(0), call: None, extra: &[] }.then(|rig, _| link(rig))
    }

    /// Continues with the connection that `next` returns.
    fn then(mut self, next: impl FnOnce(&mut SingleServer, LinkId) -> LinkId) -> Self {
        self.link = next(&mut self.rig, self.link);
        self
    }

    fn hears(mut self, row: &str) -> Self {
        let (.., frame) = rows().find(|(name, ..)| *name == row).expect("such a row");
        self.rig.hear_bytes(self.link, &unhex(frame));
        self.rig.write();
        self
    }

    fn greeting(mut self, token: &str) -> Self {
        self.link = self.rig.accept();
        self.rig.hear(self.link, &Frame::Token(AccessToken::new(token)));
        self
    }

    fn greeted(mut self, hello: Hello) -> Self {
        self.rig.hear(self.link, &Frame::Hello(hello));
        self
    }

    fn client(self, token: &str) -> Self {
        self.greeting(token).greeted(client(None))
    }

    fn with_extra_byte(self) -> Self {
        Scene { extra: &[0], ..self }
    }

    /// Starts a call for another client's query.
    fn lent(self) -> Self {
        let link = self.link;
        let mut scene = self.client("manager").hears("open");
        let (.., query) = rows().find(|(name, ..)| *name == "query").expect("such a row");
        let SingleServer { engine, now, .. } = &mut scene.rig;
        engine.step(*now, Input::Frames(scene.link, vec![unhex(query).into()]));
        engine.drain(*now);
        let call = Some(engine.next_call(&|| *now).expect("a query to answer"));
        Scene { link, call, ..scene }
    }

    /// Sends a frame, and returns the table's symbol for the server's reaction.
    fn reaction(mut self, frame: &[u8]) -> char {
        assert!(!self.rig.is_closed(self.link), "the connection closed before it reached its stage");
        self.rig.outputs.clear();
        self.rig.hear_bytes(self.link, &[frame, self.extra].concat());
        self.rig.write();
        let first = self.symbol();
        let Some(call) = self.call.take() else { return first };
        let now = self.rig.now;
        self.rig.engine.finish_call(&|| now, call.run());
        self.rig.step(Input::Tick);
        self.rig.write();
        match self.symbol() {
            // It doesn't matter when a frame is rejected or denied.
            last if last == first || matches!(last, 'x' | 'd') => last,
            last => last.to_ascii_uppercase(),
        }
    }

    fn symbol(&self) -> char {
        let has = |is_it: &dyn Fn(&Output) -> bool| self.rig.outputs.iter().any(is_it);
        match self.rig.is_closed(self.link) {
            true if has(&|output| matches!(output, Output::Notice(Notice::Denied { .. }))) => 'd',
            true if has(&|output| matches!(output, Output::Notice(Notice::Refused { .. }))) => 'x',
            true => 'c',
            false if has(&|output| matches!(output, Output::Send(to, _) if *to == self.link)) => 'r',
            false => '.',
        }
    }
}

fn last_dial(rig: &SingleServer) -> LinkId {
    let dials = rig.outputs.iter().filter_map(|output| match output {
        Output::Dial(link, _) => Some(*link),
        _ => None,
    });
    dials.max().expect("it dials")
}

fn newcomer() -> Hello {
    Hello { cluster: None, server: None, ..peer(3) }
}

fn member(change: fn(&mut Options)) -> Scene {
    Scene::on(SingleServer::with(on_disk(3), Vec::new(), change), |_| LinkId(0))
}

fn dialed() -> Scene {
    member(|_| ()).then(|rig, _| rig.dialed(&address(2)))
}

fn dialed_peer() -> Scene {
    dialed().greeted(peer(2))
}

fn accepted_peer() -> Scene {
    member(|_| ()).then(|rig, _| rig.greeted_by(peer(2)))
}

fn surveying() -> Scene {
    let scene = member(|options| {
        options.autopilot = Some(AutopilotOptions::default());
        options.join = vec![address(9)];
    });
    scene.then(|rig, _| {
        rig.wait(Duration::from_millis(1_500));
        rig.dialed(&address(9))
    })
}

fn checking_address() -> Scene {
    let scene = dialed_peer().then(|rig, _| rig.greeted_by(peer(2)));
    scene.hears("join-moved").then(|rig, _| rig.dialed(&address(9)))
}

fn awaiting_introduction() -> Scene {
    dialed_peer().then(|rig, _| rig.accept()).hears("relay-hello")
}

fn relay_waiting() -> Scene {
    dialed_peer().then(|rig, _| rig.greeted_by(client(None))).hears("relay-to-member")
}

fn relay_connecting() -> Scene {
    relay_waiting().then(|rig, _| rig.dialed(&address(2)))
}

fn checking_token() -> Scene {
    let mut configuration = configuration(3);
    configuration.members[0].kind = MemberKind::Reserve;
    let recovered = Recovered { configuration: Some(configuration), ..on_disk(3) };
    let scene = Scene::on(SingleServer::recovered(recovered, Vec::new()), |rig| rig.dialed(&address(2)));
    scene.greeted(peer(2)).client("user").then(|rig, _| rig.dialed(&address(2))).hears("relay-hello")
}

/// Returns a leader with ACL rules, whose only other member is a standby.
fn guarded(has_stand_in: bool) -> Scene {
    let mut configuration = configuration(2);
    configuration.members[1].kind = MemberKind::Learner;
    let recovered = Recovered { configuration: Some(configuration), ..on_disk(2) };
    let state = StateLoader::new(Box::new(Guard { has_stand_in })).empty();
    let now = LocalTime::from_millis(1);
    let engine = Engine::new(Options::new(address(1), Vec::new()), recovered, state, now).expect("it starts");
    let mut rig = SingleServer { engine, now, outputs: Vec::new() };
    rig.wait(Duration::from_secs(2));
    rig.write();
    Scene::on(rig, |_| LinkId(0))
}

/// A state machine that only has ACL rules. The token `manager` may do everything, and `user` everything else.
#[derive(Clone, Copy)]
struct Guard {
    has_stand_in: bool,
}

impl Access for Guard {
    fn version(&self) -> EntryNumber {
        EntryNumber(1)
    }

    fn has_rules(&self) -> bool {
        true
    }

    fn client_of(&self, token: &AccessToken) -> Option<&str> {
        ["manager", "user"].into_iter().find(|name| *token == AccessToken::new(name))
    }

    fn allows(&self, client: &str, action: Action<'_>) -> bool {
        client == "manager" || (client == "user" && !matches!(action, Action::Manage))
    }

    fn is_for_readers(&self, _: SessionId, _: &Bytes) -> bool {
        false
    }

    fn usage(&self, _: &str, _: SessionId, _: &Bytes) -> Option<Usage> {
        None
    }
}

impl StandIn for Guard {
    fn access(&self) -> Option<&dyn Access> {
        Some(self)
    }

    fn last_call(&self, _: EntryNumber) -> Option<(String, String)> {
        None
    }

    fn failed_answer(&self, _: &str) -> Bytes {
        Bytes::new()
    }
}

impl StateMachine for Guard {
    fn apply(&mut self, _: &mut Context<'_>, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &QueryContext<'_>, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn session_ended(&mut self, _: &mut Context<'_>, _: SessionId) -> Slice {
        Slice::Done
    }

    fn timer_fired(&mut self, _: &mut Context<'_>, _: TimerId) {}

    fn kinds(&self) -> Vec<KindLevel> {
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Bytes::new())
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }

    fn access(&self) -> Option<&dyn Access> {
        Some(self)
    }

    fn stand_in(&self) -> Option<Box<dyn StandIn>> {
        self.has_stand_in.then(|| Box::new(*self) as _)
    }
}

/// Returns the name, the reactions and the hexadecimal frame of each row.
fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    TABLE.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let mut words = line.split_whitespace();
        let mut word = || words.next().expect("three words in a row");
        (word(), word(), word())
    })
}

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}

// Threat: A client does what it may not.
#[test]
fn i5_each_stage_of_a_connection_accepts_only_its_frames() {
    let mut lines = Vec::from_iter(TABLE.lines().filter(|line| line.starts_with('#')).map(String::from));
    let mut changes = Vec::new();
    for (name, expected, frame) in rows() {
        let found = String::from_iter(STAGES.iter().map(|(_, scene)| scene().reaction(&unhex(frame))));
        if found != expected {
            changes.push(format!("{name}:\n  {expected} expected\n  {found} found"));
        }
        lines.push(format!("{name:<23} {found}  {frame}"));
    }
    if std::env::var_os("UPDATE").is_some() {
        return std::fs::write(PATH, lines.join("\n") + "\n").expect("the table can be written");
    }
    let columns = String::from_iter(STAGES.iter().map(|(column, _)| column));
    assert!(changes.is_empty(), "\n  {columns}\n{}", changes.join("\n"));
}

#[test]
fn the_table_has_a_row_for_every_type_of_frame() {
    for kind in 0..=u8::MAX {
        let empty = Bytes::from(vec![kind, 0, 0, 0, 0, 0, 0, 0, 0]);
        let is_unknown = Frame::decode(&empty) == Err(DecodeError::UnknownKind(kind));
        assert!(is_unknown || rows().any(|(.., frame)| unhex(frame)[0] == kind), "type {kind}");
    }
}
