//! A run's options, and its *plan*, which is a list of faults that can be saved, shrunk and replayed.
//!
//! A [`Plan`] is saved in RON (Rusty Object Notation), with one line for each setting and each fault. Times
//! are in microseconds, servers and clients are numbered from 0, and lines that start with `#` are ignored.
//!
//! The seed determines everything that the plan doesn't specify. Because a plan lists its settings, it keeps
//! them even if a later version of the simulator would choose different ones for that seed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use ron::Value;
use serde::{Deserialize, Serialize};

use crate::sim::faults::{Class, PlannedFault, Source, Swarm};
use crate::sim::run::profile::Profile;
use crate::sim::run::settings::{Additions, Settings, Time};
use crate::sim::trace::wording::span;
use crate::sim::trace::{Verbosity, fault_wording};
use crate::sim::workload::programs::Program;

/// The settings of a simulated run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Which parts of Atomix to simulate.
    pub profile: Profile,
    /// The minimum number of events to simulate.
    pub events: u64,
    /// How much detail the trace records.
    pub trace: Verbosity,
    /// Whether to repeat a failed run with tracing enabled, so that the violation can show the most recent
    /// events.
    pub explain: bool,
    /// The classes of faults to leave out.
    pub without: Vec<Class>,
    /// A plan to use instead of the faults that the seed would choose. The plan's profile, seed and length
    /// apply too.
    pub plan: Option<Plan>,
    /// A custom resource type to test, along with the actions that clients perform on it.
    pub program: Option<Program>,
}

impl Options {
    /// Returns the default options for a profile. The default length is 20,000 events for [`Profile::Full`]
    /// and 5,000 for [`Profile::Core`].
    #[must_use]
    pub fn new(profile: Profile) -> Self {
        let events = if profile == Profile::Full { 20_000 } else { 5_000 };
        Options {
            profile,
            events,
            trace: Verbosity::Silent,
            explain: true,
            without: Vec::new(),
            plan: None,
            program: None,
        }
    }

    /// Returns the options that replay `plan`. You must run them with the plan's [`seed`](Plan::seed).
    #[must_use]
    pub fn of_plan(plan: &Plan) -> Self {
        Options { events: plan.events, plan: Some(plan.clone()), ..Options::new(plan.profile) }
    }
}

/// The list of faults in a run, which you can save as text, shrink and replay.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub(crate) profile: Profile,
    pub(crate) seed: u64,
    /// Minimum number of events.
    pub(crate) events: u64,
    /// Time at which all faults end.
    pub(crate) until: Time,
    /// Settings by name. All others depend on the seed.
    pub(crate) settings: BTreeMap<String, Value>,
    pub(crate) rates: BTreeMap<Class, f64>,
    /// Ordered by time.
    pub(crate) faults: Vec<PlannedFault>,
}

/// An error from parsing a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct NoPlan {
    /// The line number, starting at 1. For an invalid setting, this is the line on which the settings start.
    pub line: usize,
    /// A description of the problem.
    pub problem: String,
}

/// Returns the settings and faults of a run, from its plan or its seed.
pub(crate) fn begin(seed: u64, options: &Options) -> (Settings, Swarm, Vec<Source>) {
    let mut settings = Settings::draw(seed, options.profile);
    let (swarm, sources);
    if let Some(plan) = &options.plan {
        settings = plan.settings().expect("the parser has checked the settings");
        // Additional clients must not get the roles of missing ones.
        settings.demand.roles.truncate(settings.clients);
        swarm = Swarm { rates: plan.rates.clone(), classes: plan.classes() };
        sources = swarm.classes.iter().map(|class| plan.source(*class)).collect();
    } else {
        swarm = Swarm::draw(seed, options.profile, &settings, &options.without);
        sources = swarm.sources(seed);
    }
    for role in &mut settings.demand.roles {
        role.slow &= swarm.has(Class::SlowConsumer);
    }
    if swarm.has(Class::EqualElectionTimeouts) {
        settings.election_timeout.1 = settings.election_timeout.0 * 11 / 10;
    }
    settings.program = options.program.clone();
    if options.program.is_some() {
        settings.demand.handles = true;
        // A crowd doesn't use the custom resource, so it would only make the run slower.
        settings.additions.crowd = 0;
    }
    (settings, swarm, sources)
}

impl Plan {
    /// Returns the seed, which determines everything that the plan doesn't specify.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns a description of each individual fault, including its time.
    #[must_use]
    pub fn timeline(&self) -> Vec<String> {
        let line = |planned: &PlannedFault| {
            let what = fault_wording::fault(&planned.fault, fault_wording::target);
            format!("at {:?}, {}: {what}", span(planned.at), planned.class)
        };
        self.faults.iter().map(line).collect()
    }

    /// Returns the number of individual faults in the plan.
    #[must_use]
    pub fn faults(&self) -> usize {
        self.faults.len()
    }

    /// Returns the classes of faults that the plan uses.
    #[must_use]
    pub fn classes(&self) -> Vec<Class> {
        let all = self.rates.keys().copied().chain(self.faults.iter().map(|fault| fault.class));
        BTreeSet::from_iter(all).into_iter().collect()
    }

    /// Returns the plan with all faults of the given classes removed.
    #[must_use]
    pub fn without(mut self, classes: &[Class]) -> Plan {
        self.rates.retain(|class, _| !classes.contains(class));
        self.faults.retain(|fault| !classes.contains(&fault.class));
        self
    }

    pub(crate) fn settings(&self) -> Result<Settings, String> {
        Settings { additions: Additions::default(), ..Settings::draw(self.seed, self.profile) }
            .with(&self.settings)
    }

    fn source(&self, class: Class) -> Source {
        let mut faults = self.faults.clone().into_iter();
        Box::new(move |_| faults.find(|fault| fault.class == class))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let layout = ron::ser::PrettyConfig::new().depth_limit(2);
        writeln!(f, "{}", ron::ser::to_string_pretty(self, layout).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for Plan {
    type Err = NoPlan;

    fn from_str(text: &str) -> Result<Plan, NoPlan> {
        let mut plan: Plan = ron::from_str(&text.replace('#', "//"))
            .map_err(|error| NoPlan { line: error.span.end.line, problem: error.code.to_string() })?;
        let line = 1 + text.lines().take_while(|line| !line.contains("settings:")).count();
        plan.settings().map_err(|problem| NoPlan { line, problem })?;
        plan.rates.retain(|_, rate| *rate > 0.0);
        plan.faults.sort_by_key(|fault| fault.at);
        Ok(plan)
    }
}

impl Settings {
    /// Name and value of each setting.
    pub(crate) fn numbers(&self) -> BTreeMap<String, Value> {
        let text = ron::to_string(self).expect("settings are plain data");
        ron::from_str(&text).expect("a structure with flattened fields is written as a map")
    }

    /// Returns these settings with some values replaced.
    pub(crate) fn with(&self, changes: &BTreeMap<String, Value>) -> Result<Settings, String> {
        let mut all = self.numbers();
        for (name, value) in changes {
            all.insert(name.clone(), value.clone()).ok_or(format!("no setting is called `{name}`"))?;
        }
        Value::Map(all.into_iter().collect()).into_rust().map_err(|error| format!("settings: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"(
    profile: Core,
    seed: 17,
    events: 5000,
    until: 12000345,
    settings: {
        "latency": [30, 289],
        "servers": 3,
    },
    rates: {
        MessageLoss: 0.002,
        TornWrite: 1.0,
    },
    faults: [
        (at: 100000, class: SymmetricPartition, seed: 255, fault: Cut(shape: Moving, victim: Leader(2), with_clients: false, lasts: 700000)),
        (at: 1000007, class: ClientKill, seed: 18446744073709551615, fault: Client(client: 1, how: Kill(down: 20000))),
        (at: 3500000, class: ClockDrift, seed: 1, fault: Drift(victim: Server(0), rate: 1.0123456789)),
    ],
)
"#;

    #[test]
    fn a_plan_is_read_back_as_it_was_written() {
        assert_eq!(TEXT.parse::<Plan>().unwrap().to_string(), TEXT);
    }

    #[test]
    fn a_plan_with_the_keys_of_classes_is_the_same_plan() {
        let mut with_keys = TEXT.to_owned();
        for (name, key) in [
            ("MessageLoss", "N1"),
            ("TornWrite", "D2"),
            ("SymmetricPartition", "N3"),
            ("ClientKill", "S7"),
            ("ClockDrift", "C2"),
        ] {
            assert!(with_keys.contains(name));
            with_keys = with_keys.replace(name, key);
        }
        assert_eq!(with_keys.parse::<Plan>().unwrap(), TEXT.parse::<Plan>().unwrap());
    }

    #[test]
    fn an_error_in_a_plan_is_named_with_its_line() {
        for (right, wrong, line, named) in [
            ("Core", "Half", 3, "Half"),
            ("seed: 17", "seed: 1 2", 4, "comma"),
            ("12000345", "soon", 6, "integer"),
            ("servers", "nothing", 7, "no setting is called `nothing`"),
            ("[30, 289]", "true", 7, "true"),
            ("Moving", "Round", 16, "Round"),
            ("down: 20000", "", 17, "down"),
            (TEXT, "", 2, "Plan"),
            (TEXT, "seed 3", 2, "Plan"),
        ] {
            let error = format!("# a word\n{}", TEXT.replace(right, wrong)).parse::<Plan>().unwrap_err();
            assert!(error.line == line && error.problem.contains(named), "{wrong}: {error}");
        }
    }

    #[test]
    fn every_written_setting_can_be_set() {
        for profile in [Profile::Full, Profile::Core] {
            let drawn = Settings::draw(1, profile);
            let other = Settings::draw(2, profile).with(&drawn.numbers()).unwrap();
            assert_eq!(format!("{other:?}"), format!("{drawn:?}"));
        }
    }

    #[test]
    fn the_timeline_has_units_and_counts_from_one() {
        assert_eq!(
            TEXT.parse::<Plan>().unwrap().timeline(),
            [
                "at 100ms, SymmetricPartition: the leader (without one, server 3) is cut off with a minority for 700ms",
                "at 1.000007s, ClientKill: client 2 is killed, and is down for 20ms",
                "at 3.5s, ClockDrift: the clock of server 1 runs at 1.0123 of true speed",
            ]
        );
    }

    #[test]
    fn a_shorter_fault_has_half_the_duration() {
        let faults =
            |text: &str| text.parse::<Plan>().unwrap().faults.into_iter().map(|planned| planned.fault);
        let halved = faults(&TEXT.replace("700000", "350000").replace("down: 20000", "down: 10000"));
        assert!(faults(TEXT).filter_map(|fault| fault.shorter()).eq(halved.take(2)));
    }
}
