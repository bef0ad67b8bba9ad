//! The program's tests, which need no real cluster.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use atomix::Registry;
use atomix_sim::{Fault, Simulation, mark};
use atomix_testkit::loopback::{check_upgrade, ready};
use compat_orders::{DistributedHall, register};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_code_expires() -> atomix_sim::Result {
    let codes = atomix_sim::atomix().await.map::<String, u32>("/codes").await?;
    codes.put_for("ada", &1234, 60 * SECOND).await?;
    tokio::time::sleep(65 * SECOND).await;
    assert_eq!(codes.get("ada").await?, None);
    Ok(())
}

#[tokio::test]
async fn seats_are_sold_without_the_leader() -> atomix_sim::Result {
    let mut cluster = atomix_sim::cluster(3).registry(register).await?;
    let hall: DistributedHall = cluster.client().await?.get("/hall").await?;
    let leader = cluster.leader().await?;
    cluster.freeze(leader)?;
    assert_eq!(hall.buy(7, "Ada".into()).await, Ok(1));
    cluster.heal(leader)?;
    Ok(())
}

#[test]
fn no_number_is_given_out_twice() {
    Simulation::seeds(0..3).must_reach(["a number"]).check(|world| {
        world.cluster(3);
        let database = world.service("database", BTreeSet::new());
        let issued = Rc::new(RefCell::new(0));
        let counted = issued.clone();
        world.processes(["alice", "bob"], async move |process| {
            let numbers = process.atomix().await?.long("/numbers").await?;
            loop {
                let number = numbers.increment_and_get().await?;
                database.call(move |rows| assert!(rows.insert(number), "{number} was given out twice")).await;
                mark("a number");
                *counted.borrow_mut() += 1;
                tokio::time::sleep(SECOND / 2).await;
            }
        });
        world.run_for(2 * SECOND);
        world.inject("bob", Fault::Pause, 2 * SECOND);
        world.partition(&["alice"], &["server-1"], SECOND);
        world.run_with_faults(10 * SECOND);
        let before = *issued.borrow();
        world.run_until(60 * SECOND, || *issued.borrow() > before);
    });
}

mod first_release {
    use std::collections::BTreeMap;

    use atomix::Index;
    use atomix::resource::prelude::*;

    #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
    pub struct Hall {
        sold: BTreeMap<u32, String>,
        ticket: u64,
        ushers: BTreeMap<Index, SessionId>,
    }

    #[resource(kind = "orders/hall", handle = DistributedHall)]
    impl Hall {
        #[command(1)]
        fn buy(&mut self, seat: u32, name: String) -> Result<u64, String> {
            if self.sold.contains_key(&seat) {
                return Err(format!("seat {seat} is sold"));
            }
            self.sold.insert(seat, name);
            self.ticket += 1;
            Ok(self.ticket)
        }

        #[command(2)]
        fn give_back(&mut self, seat: u32) {
            self.sold.remove(&seat);
        }
    }
}

#[test]
fn returns_count_only_after_the_upgrade() {
    let sell_and_return = |hall: &DistributedHall| {
        ready(hall.buy(7, "Ada".into())).unwrap();
        ready(hall.give_back(7)).unwrap();
    };
    let (_cluster, hall) =
        check_upgrade(Registry::new().with::<first_release::Hall>(), register(Registry::new()), |cluster| {
            let hall = ready(DistributedHall::open(&cluster.session(), "/hall")).unwrap();
            sell_and_return(&hall);
            hall
        });
    sell_and_return(&hall);
    assert_eq!(ready(hall.returned()), Ok(1));
}
