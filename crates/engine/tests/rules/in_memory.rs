//! Tests servers whose data directories are kept in memory.

use std::time::Duration;

use atomix_engine::{Options, StopReason};

use crate::support::world::World;

const WHILE: Duration = Duration::from_secs(5);

fn in_memory(options: &mut Options) {
    options.directory_in_memory = Some("it is on a tmpfs".into());
}

#[test]
fn u1_no_cluster_forms_with_a_directory_in_memory() {
    for has_seeds in [false, true] {
        // Each letter is a server, whose directory is in memory or on a disk.
        for directories in ["M", "MMM", "MDD", "DDM"] {
            let count = directories.len();
            let mut world = World::new(if has_seeds { 0 } else { count });
            for (server, directory) in directories.chars().enumerate() {
                if has_seeds {
                    world.instance(&Vec::from_iter(0..count));
                    world.servers[server].autopilot.as_mut().expect("settings").voters = count as u8;
                }
                world.options = if directory == 'M' { in_memory } else { |_| () };
                world.start(server);
            }
            world.run(WHILE);
            assert!(world.servers.iter().all(|server| server.disk.configuration.is_none()), "{directories}");
            assert!(world.running().len() < count, "{directories}: {}", world.describe());
            for server in directories.match_indices('M').map(|(server, _)| server) {
                match &world.servers[server].stopped {
                    Some(reason) => assert!(matches!(reason, StopReason::InMemory(_)), "{reason}"),
                    None => assert!(world.status(server).notice.contains("tmpfs"), "{}", world.describe()),
                }
            }
        }
    }
}

#[test]
fn u1_a_directory_in_memory_can_restart_join_and_be_ephemeral() {
    let mut world = World::service(3);
    world.options = in_memory;
    world.crash(0);
    world.start(0);
    world.scale_out(3);
    assert_eq!(world.running().len(), 6);

    let mut world = World::new(0);
    world.options = in_memory;
    for server in 0..3 {
        world.instance(&[0, 1, 2]);
        world.servers[server].autopilot.as_mut().expect("settings").has_ephemeral_disk = true;
        world.start(server);
    }
    world.until_ready();
    assert_eq!(world.running().len(), 3);
}

#[test]
fn u1_a_restore_forms_no_cluster_in_memory() {
    let mut world = crate::waiting_period::restored();
    world.options = in_memory;
    world.start(0);
    world.run(WHILE);
    assert!(matches!(world.servers[0].stopped, Some(StopReason::InMemory(_))), "{}", world.describe());

    // Once the cluster exists, a start is only a restart.
    for options in [|_: &mut Options| (), in_memory] {
        world.crash(0);
        world.options = options;
        world.start(0);
        world.until("a leader", |world| world.leader().is_some());
    }
}
