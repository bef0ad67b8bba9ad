//! Members that come back with their data directories at other addresses (R7).

use atomix_protocol::{Address, Member};

use crate::support::world::World;

/// Restarts a server at another address and with another list.
fn restart(world: &mut World, server: usize, address: &Address, list: &[Address]) {
    world.servers[server].address = address.clone();
    world.servers[server].list = list.to_vec();
    world.start(server);
}

fn addresses(world: &World, server: usize) -> Vec<Address> {
    let members = world.engine(server).raft().map(|raft| &raft.configuration().members);
    members.into_iter().flatten().map(|Member { peer_address, .. }| peer_address.clone()).collect()
}

fn know(world: &World, list: &[Address]) -> bool {
    (0..world.servers.len()).all(|server| addresses(world, server) == list)
}

#[test]
fn r7_a_cluster_that_moves_as_a_whole_comes_back() {
    for count in [1, 2, 3, 5] {
        // The last list swaps the addresses of the servers.
        for names in [["a", "b", "c", "d", "e"], ["server-2", "server-3", "server-1", "server-5", "server-4"]]
        {
            let mut world = World::formed(count);
            (0..count).for_each(|server| world.crash(server));
            let list: Vec<Address> = names[..count].iter().copied().map(Address::new).collect();
            for (server, address) in list.iter().enumerate() {
                restart(&mut world, server, address, &list);
            }
            world.until("a leader", |world| world.leader().is_some());
            world.until("the new addresses", |world| know(world, &list));
        }
    }
}

/// The others do not know its new address.
#[test]
fn r7_a_server_that_moves_tells_the_others() {
    for server in 0..3 {
        let mut world = World::formed(3);
        world.crash(server);
        let mut list = world.servers[server].list.clone();
        list[server] = Address::new("elsewhere");
        restart(&mut world, server, &list[server].clone(), &list);
        world.until("the new address", |world| know(world, &list));
    }
}
