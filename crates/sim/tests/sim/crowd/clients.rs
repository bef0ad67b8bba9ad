//! The simulated clients: lock holders that stay alive, lock holders that are killed, and clients that wait
//! for the killed holders' locks.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use atomix::{Atomix, ClientState, LockGuard, Transport};
use atomix_sim::{Fault, Process, Result, World, now};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::{FOREVER, Plan, SESSION_TIMEOUT, handshakes, spread};

/// The machine of all live holders. With a machine for each, their ticks would take most of the test's time.
pub(super) const CROWD: &str = "crowd";

/// For each live holder, since when it is connected. `None` while it is not.
pub(super) type Connections = Rc<Vec<Cell<Option<Duration>>>>;

/// A holder that the test kills.
pub(super) struct Victim {
    pub(super) machine: &'static str,
    pub(super) timeout: Duration,
    guard: RefCell<Weak<LockGuard>>,
    /// End of the validity that the guard had when its holder died.
    valid_until: Cell<Duration>,
    /// When the next client got the lock.
    pub(super) freed_at: Cell<Option<Duration>>,
}

impl Victim {
    pub(super) fn start(world: &mut World, machine: &'static str, timeout: Duration) -> Rc<Victim> {
        let victim = Rc::new(Victim {
            machine,
            timeout,
            guard: RefCell::default(),
            valid_until: Cell::new(Duration::MAX),
            freed_at: Cell::new(None),
        });
        let shared = victim.clone();
        world.processes([machine], async move |process| {
            let atomix = connect(process, process.transport(), timeout).await?;
            let guard = Rc::new(lock(&atomix, machine).await?);
            *shared.guard.borrow_mut() = Rc::downgrade(&guard);
            pending().await
        });
        victim
    }

    pub(super) fn holds_lock(&self) -> bool {
        self.guard.borrow().strong_count() > 0
    }

    pub(super) fn kill(&self, world: &mut World) {
        let validity = self.guard.borrow().upgrade().expect("the victim holds its lock").valid_for();
        assert!(!validity.is_zero(), "the guard of {} has lapsed without a fault", self.machine);
        self.valid_until.set(now() + validity);
        let fault = [Fault::Crash, Fault::PowerCut][world.random(0..2) as usize];
        world.inject(self.machine, fault, FOREVER);
    }

    /// Waits for the victim's lock. This client needs no handshakes, so it learns of the grant at once.
    async fn inherit(&self, process: Process) -> Result {
        let atomix = connect(process, process.transport(), SESSION_TIMEOUT).await?;
        let _guard = lock(&atomix, self.machine).await?;
        assert!(
            now() >= self.valid_until.get(),
            "the lock of {} is freed while its guard is valid",
            self.machine
        );
        self.freed_at.set(Some(now()));
        pending().await
    }
}

/// Starts the live holders, and a waiter for the lock of each victim. The victims must hold their locks.
pub(super) fn start_crowd(world: &mut World, plan: Plan, victims: [Rc<Victim>; 2]) -> Connections {
    let connections: Connections = Rc::new(vec![Cell::new(None); plan.clients as usize]);
    let shared = connections.clone();
    world.processes([CROWD], async move |process| {
        for victim in victims.clone() {
            spawn_local(async move { victim.inherit(process).await.expect("a waiter gets its lock") });
        }
        let transports =
            Vec::from_iter((0..plan.transports).map(|_| handshakes::transport(process, plan.capacity)));
        for number in 0..shared.len() {
            let transport = transports[number % transports.len()].clone();
            let connections = shared.clone();
            let timeout = spread(plan.timeouts, process.random(0..1_001));
            spawn_local(async move {
                hold(process, transport, timeout, number, &connections[number]).await.expect("a holder runs");
            });
        }
        pending().await
    });
    connections
}

async fn hold(
    process: Process,
    transport: Arc<dyn Transport>,
    timeout: Duration,
    number: usize,
    connected_since: &Cell<Option<Duration>>,
) -> Result {
    // Spreads the keep-alives over their interval, and so the moments at which clients notice a silent leader.
    sleep(SESSION_TIMEOUT / 3 * process.random(0..1_000) as u32 / 1_000).await;
    let atomix = connect(process, transport, timeout).await?;
    let _guard = lock(&atomix, &format!("live-{number}")).await?;
    let mut states = atomix.states();
    loop {
        match *states.borrow_and_update() {
            ClientState::Connected { .. } => connected_since.set(Some(now())),
            ClientState::Suspended => connected_since.set(None),
            _ => panic!("the session of a live client has ended: number {number}"),
        }
        states.changed().await?;
    }
}

async fn connect(process: Process, transport: Arc<dyn Transport>, timeout: Duration) -> Result<Atomix> {
    let builder = process.client().end_with_session().transport(transport).session_timeout(timeout);
    Ok(builder.connect(process.servers()).await?)
}

async fn lock(atomix: &Atomix, name: &str) -> Result<LockGuard> {
    Ok(atomix.lock(&format!("/locks/{name}")).await?.lock().await?)
}
