//! Tests random calls under random faults. Unlike in `chaos`, calls have deadlines, servers reject some of
//! them, and sessions expire.

use atomix_protocol::{EntryNumber, LocalTime};
use atomix_session::SessionState;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::scene::{CONSISTENCIES, MS, Mode, Scene, TIMEOUT, WINDOW};
use crate::chaos::{disturb, mend};
use crate::support::world::words;

fn call(scene: &mut Scene, client: usize, random: &mut Xoshiro256PlusPlus) {
    let mut below = |bound: u32| random.next_u32() % bound;
    for _ in 0..=below(6) {
        let mode = match below(8) {
            0 => Mode::Detached,
            1 | 2 => Mode::Within((20 + below(300)) * MS),
            _ => Mode::Plain,
        };
        let verb = ["do", "do", "tell", "!tell"][below(4) as usize];
        scene.try_submit(client, below(4).into(), verb, mode);
    }
    let limit = (below(3) == 0).then(|| (20 + below(500)) * MS);
    scene.query(client, CONSISTENCIES[below(3) as usize], limit);
}

/// The history of one session, against which the client's state is checked.
#[derive(Default)]
struct Validity {
    until: LocalTime,
    has_ended: bool,
}

impl Validity {
    fn check(&mut self, scene: &Scene, client: usize) {
        let core = scene.core(client);
        let session = core.session().expect("opened");
        let mut tables =
            scene.world.servers.iter().filter_map(|server| Some(server.engine.as_ref()?.table()));
        self.has_ended |= tables.any(|table| {
            table.applied_number() >= EntryNumber(session.0) && table.session(session).is_none()
        });
        assert!(core.valid_until() >= self.until, "the validity moves back");
        self.until = core.valid_until();
        let is_valid = scene.world.now < self.until;
        assert!(!is_valid || !self.has_ended, "the session has ended within its validity");
        assert!(is_valid || core.state() != SessionState::Connected, "connected beyond the validity");
        assert!(self.has_ended || core.state() != SessionState::Expired, "an open session counts as expired");
    }
}

/// Returns the results of all commands.
fn run(seed: u64) -> Vec<String> {
    println!("replay with ATOMIX_SEEDS={seed}..={seed}");
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut scene = Scene::with(seed, |options| options.window = WINDOW / 2);
    let mut validities = [Validity::default(), Validity::default()];
    for _ in 0..400 {
        let client = random.next_u32() as usize % 2;
        match random.next_u32() % 200 {
            0 => scene.silence(client, random.next_u32() % 5_000 * MS),
            1..8 => disturb(&mut scene.world, &mut random),
            8..16 => mend(&mut scene.world),
            16..30 => scene.world.reset_links(client),
            30..100 => call(&mut scene, client, &mut random),
            _ => {}
        }
        // The short steps let the next fault hit frames in flight.
        scene.world.run([1_u32, 2, 20, 60][random.next_u32() as usize % 4] * MS);
        for (client, validity) in validities.iter_mut().enumerate() {
            validity.check(&scene, client);
        }
    }
    mend(&mut scene.world);
    scene.check();
    for client in 0..2 {
        scene.close(client);
        scene.wait_for_end(client);
        assert_eq!(scene.core(client).next_deadline(), None);
    }
    scene.world.run(TIMEOUT);
    scene.check();
    scene.world.clients.iter().flat_map(|client| client.endings.values()).map(words).collect()
}

// Rule: S5
#[test]
fn the_contract_holds_over_bad_links() {
    let results = Vec::from_iter(test_sizes::seeds(0..60).flat_map(run));
    for rare in test_sizes::rare(["not done", "before the deadline", "the session ended before"]) {
        assert!(results.iter().any(|result| result.contains(rare)), "vacuous: no result has `{rare}`");
    }
}
