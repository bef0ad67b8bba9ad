//! Short scripted faults for the drivers: the code between the pure cores and the disk, the network and the
//! clock.
//!
//! A few seeds of drawn faults rarely reach these situations. They catch the planted bugs in the drivers.
//!
//! | module | content |
//! |---|---|
//! | `clients` | clock jumps and recovery |
//! | `connections` | back-pressure, bursts and broken connections, as a bus sees them |
//! | `disks` | power cuts, full disks and large snapshots |
//! | `forming` | a server that is lost just after the cluster has formed |
//! | `late_peers` | the first calls of a replica whose server is not ready |
//! | `relays` | clients behind a tunnel or a load balancer |
//! | `upgrades` | releases of a program's own resource side by side |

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
