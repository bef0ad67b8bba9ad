//! Short, scripted fault tests for the *drivers*, which connect the deterministic cores to the disk, the
//! network and the clock.
//!
//! A few seeds of random faults rarely reach these situations, so these tests are the ones that catch the
//! bugs planted in the drivers.
//!
//! | Module | What it tests |
//! |---|---|
//! | `clients` | Clock jumps and session recovery |
//! | `connections` | Backpressure, bursts and broken connections, as seen through a message bus |
//! | `disks` | Power cuts, full disks and large snapshots |
//! | `forming` | Losing a server just after the cluster forms |
//! | `late_peers` | The first calls through an embedded server that isn't ready yet |
//! | `relays` | Clients behind a tunnel or a load balancer |
//! | `upgrades` | Different releases of a custom resource in one cluster |

mod clients;
mod connections;
mod disks;
mod forming;
mod late_peers;
mod relays;
mod upgrades;

use std::time::Duration;

use atomix_programs::simulate;
use atomix_sim::World;

const SECOND: Duration = Duration::from_secs(1);

/// Runs a script. It needs few seeds, because they change only the timing.
#[track_caller]
fn script(scenario: impl FnOnce(&mut World) + Send) {
    simulate(&[], 3, scenario);
}
