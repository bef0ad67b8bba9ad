//! Instances that come and go, and processes that stall, in virtual time.

use std::cell::Cell;
use std::rc::Rc;

use atomix_sim::{Fault, Simulation};

use crate::SECOND;

pub fn instances() {
    for fault in [Fault::ReplaceInstance, Fault::ScaleOut, Fault::Restart, Fault::LoseInstance, Fault::LoseDisk] {
        assert!(Fault::OF_INSTANCES.contains(&fault));
    }
    Simulation::seeds(0..1).check(|world| {
        let (started, has_left) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        let reports = (started.clone(), has_left.clone());
        world.instances(3, async move |process| {
            let (started, has_left) = &reports;
            let mut builder = process.replica().voters(3).standbys(1).zone(process.name());
            builder = builder.replace_after(2 * SECOND).hand_over_timeout(20 * SECOND).compare_interval(SECOND);
            if started.get() > 0 {
                builder = builder.expect_cluster();
            }
            let replica = builder.start(process.seeds()).await?;
            replica.ready().await?;
            let starts = replica.atomix().long("/starts").await?.increment_and_get().await?;
            started.set(starts.max(started.get()));
            process.stopping().await;
            replica.leave().await?;
            has_left.set(true);
            Ok(())
        });
        world.run_until(60 * SECOND, || started.get() == 3);
        let added = world.add_instance();
        world.run_until(60 * SECOND, || started.get() == 4);
        world.run_for(3 * SECOND);
        world.stop_instance("instance-1");
        world.run_until(60 * SECOND, || has_left.get());
        world.kill_instance("instance-2");
        assert_eq!(world.instance_names(), ["instance-3", added.as_str()]);
        // Only the vote of the added instance keeps the majority.
        world.add_instance();
        world.run_until(60 * SECOND, || started.get() == 5);
    });
}

pub fn stalls() {
    Simulation::seeds(0..1).check(|world| {
        world.cluster(1);
        let jobs = Rc::new(Cell::new(0));
        let counted = jobs.clone();
        world.processes(["exporter"], async move |process| {
            loop {
                process.blocking_job(SECOND / 10).await;
                counted.set(counted.get() + 1);
            }
        });
        world.run_until(60 * SECOND, || jobs.get() > 0);
        for (fault, goes_on) in [(Fault::StallTasks, true), (Fault::StallMain, false)] {
            let before = jobs.get();
            world.inject("exporter", fault, 2 * SECOND);
            world.run_for(SECOND);
            assert_eq!(jobs.get() > before + 1, goes_on, "{fault:?}");
            world.run_for(2 * SECOND);
        }
        world.run_with(&[Fault::SlowResources], SECOND);
    });
}
