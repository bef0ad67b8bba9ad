//! Chooses which classes of faults a seed uses, and how often each of them occurs.
//!
//! That selection is called the *swarm*. Each seed uses only some classes, because too many at once can hide
//! each other's effects. A *source* generates the individual faults of one class.

use std::collections::BTreeMap;

use super::draw::draw;
use super::{Class, PlannedFault};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random, mix};
use crate::sim::run::settings::{DRIFT, MILLISECOND, Settings, Time};

/// Probability of upgrades if servers begin with an earlier version, and of lost events if there are
/// workloads.
const WANTED: f64 = 0.7;

/// The faults of a seed.
#[derive(Clone, Debug)]
pub(crate) struct Swarm {
    /// Which classes it has.
    pub(crate) classes: Vec<Class>,
    /// Rates of the classes that occur all the time.
    pub(crate) rates: BTreeMap<Class, f64>,
}

/// The single faults of one class, ordered by time.
pub(crate) type Source = Box<dyn FnMut(&Settings) -> Option<PlannedFault>>;

impl Swarm {
    pub(crate) fn draw(seed: u64, profile: Profile, settings: &Settings, without: &[Class]) -> Swarm {
        let mut classes: Vec<Class> = Class::ALL.into_iter().filter(|class| class.is_in(profile)).collect();
        if profile == Profile::Full && settings.demand.calm {
            let ends_sessions = [
                Class::ClientKill,
                Class::ClientPause,
                Class::SessionTakeover,
                Class::LargeSessionEnd,
                Class::WaitingClientLost,
            ];
            classes.retain(|class| !ends_sessions.contains(class));
        }
        match Random::stream(seed, Component::Swarm, 0).below(20) {
            0 => classes.clear(),
            1 | 2 => {
                let only = classes.iter().copied().max_by_key(|class| mix(mix(seed, 1), class.key()));
                classes.retain(|class| Some(*class) == only);
            }
            draw => {
                // If many classes occur together, they hide the effects of a few. A few alone miss some
                // combinations.
                let share: f64 = [0.1, 0.25, 0.5][draw as usize % 3];
                // Servers that begin with an earlier version are there to be upgraded.
                let chance = |class: Class| match class {
                    Class::Upgrade if settings.versions.servers > 0 => WANTED,
                    Class::CutAfterEvent if settings.demand.handles && settings.demand.current => WANTED,
                    _ => share,
                };
                classes.retain(|class| ClassDraw::draw(seed, *class).lot < chance(*class));
            }
        }
        classes.retain(|class| !without.contains(class));
        let rates = classes.iter().map(|class| (*class, ClassDraw::draw(seed, *class).rate));
        Swarm { rates: rates.filter(|(_, rate)| *rate > 0.0).collect(), classes }
    }

    pub(crate) fn has(&self, class: Class) -> bool {
        self.classes.contains(&class)
    }

    /// Rate of a class that occurs all the time. Zero if the seed does not have the class.
    pub(crate) fn rate(&self, class: Class) -> f64 {
        self.rates.get(&class).copied().unwrap_or(0.0)
    }

    /// Returns one source for each class of single faults.
    pub(crate) fn sources(&self, seed: u64) -> Vec<Source> {
        let source = |&class: &Class| -> Source {
            let mean = ClassDraw::draw(seed, class).mean;
            let mut at = 0;
            let mut random = Random::stream(seed, Component::Fault, class.key());
            Box::new(move |settings| {
                at += random.exponential(mean) + MILLISECOND;
                Some(PlannedFault {
                    at,
                    class,
                    fault: draw(class, &mut random, settings),
                    seed: random.next(),
                })
            })
        };
        self.classes.iter().filter(|class| !class.is_constant()).map(source).collect()
    }
}

/// What a seed draws for one class.
struct ClassDraw {
    /// The seed has the class if this number is below the probability of the class.
    lot: f64,
    /// The code that uses a rate explains its meaning.
    rate: f64,
    /// Mean time between two single faults.
    mean: Time,
}

impl ClassDraw {
    fn draw(seed: u64, class: Class) -> ClassDraw {
        let rates: &[f64] = match class {
            // Probability that a message is lost or late, and that it is duplicated.
            Class::MessageLoss => &[0.002, 0.02, 0.1, 0.3],
            Class::MessageDuplication => &[0.02, 0.2, 0.5],
            Class::KillDuringRecovery => &[0.3],
            Class::LeaderLostDuringExpiry => &[0.5],
            Class::AddressChange => &[0.1, 0.5],
            Class::ClockDrift => &[DRIFT],
            _ if class.is_constant() => &[1.0],
            _ => &[0.0],
        };
        let mut r = Random::stream(seed, Component::Swarm, class.key());
        ClassDraw {
            lot: r.unit(),
            rate: r.pick(rates).unwrap_or(0.0),
            mean: r.scale(400, 8_000) * MILLISECOND,
        }
    }
}
