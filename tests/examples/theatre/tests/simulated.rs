//! Runs the hall on simulated clusters, and checks that no server, disk or network fault changes what clients
//! see.

use atomix_testkit::sim::check_resource;
use theatre::DistributedHall;

#[test]
fn no_fault_changes_what_clients_see() {
    check_resource(test_sizes::seeds(0..20), async |hall: &DistributedHall, random| {
        let seat = random.below(5) as u32;
        let _ = match random.below(3) {
            0 => hall.hold(seat).await.map(drop),
            1 => hall.buy(seat, "Ada".into()).await.map(drop),
            _ => hall.buyer(seat).await.map(drop),
        };
    });
}
