//! Tests a cluster that loses a server just after it forms.

use std::time::Duration;

use atomix_programs::simulate;
use atomix_sim::{Fault, mark, now};

/// Until the lost server has reported its kinds, the cluster has no level for the present map, and none for
/// that of the first release.
#[test]
fn a_new_cluster_creates_no_map_of_the_first_release() {
    simulate(&test_sizes::rare(["waits for the levels"]), 30, |world| {
        world.cluster(3);
        let formed = Duration::from_millis(world.random(5..25));
        world.run_for(formed);
        world.inject("server-3", Fault::Isolate, Duration::from_millis(3_500));
        world.complete("alice", Duration::from_secs(30), async |process| {
            let atomix = process.atomix().await?;
            let connected = now();
            let map = atomix.map::<u32, u32>("/map").await?;
            if now() - connected > Duration::from_secs(2) {
                mark("waits for the levels");
            }
            // The map of the first release has no time to live.
            map.put_for(&1, &1, Duration::from_secs(1)).await?;
            Ok(())
        });
    });
}
