//! Tests the simulated network's frame and stream connections between machines.

use std::cell::Cell;
use std::io::ErrorKind;
use std::rc::Rc;

use atomix_sim::{Fault, Simulation, World, now};
use atomix_testkit::conformance;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::SECOND;

/// Starts a process `echo` that returns all bytes. Returns the number of bytes that it has read.
fn echo(world: &mut World) -> Rc<Cell<usize>> {
    let read = Rc::new(Cell::new(0));
    let counted = read.clone();
    world.processes(["echo"], async move |process| {
        let mut listener = process.bind("0.0.0.0:7")?;
        let mut stream = listener.accept().await.0;
        let mut buffer = [0; 10_000];
        while let length @ 1.. = stream.read(&mut buffer).await? {
            counted.set(counted.get() + length);
            stream.write_all(&buffer[..length]).await?;
        }
        Ok(())
    });
    world.run_for(SECOND);
    read
}

#[test]
fn the_transport_keeps_the_contract_and_has_the_limit_of_tcp() {
    Simulation::seeds(0..3).check(|world| {
        world.complete("alice", 60 * SECOND, async |process| {
            let transport = process.transport();
            conformance::transport::suite(transport.clone(), "alice:1", "alice:2").await;
            let _listener = transport.listen("alice:3").await?;
            let mut sender = transport.connect("alice:3").await?.sender;
            assert!(sender.send(&mut vec![vec![0; (4 << 20) + 1].into()]).await.is_err());
            Ok(sender.send(&mut vec![vec![0; 4 << 20].into()]).await?)
        });
    });
}

#[test]
fn a_stream_waits_for_a_paused_reader_and_loses_nothing() {
    Simulation::seeds(0..3).must_reach(["back-pressure"]).check(|world| {
        echo(world);
        world.inject("echo", Fault::Pause, 5 * SECOND);
        world.complete("alice", 10 * SECOND, async |process| {
            let (mut reader, mut writer) = tokio::io::split(process.dial("echo:7").await?);
            let sent = Vec::from_iter((0..1 << 20).map(|at: u32| (at % 251) as u8));
            let mut received = Vec::new();
            let send = async {
                writer.write_all(&sent).await?;
                assert!(now() >= 6 * SECOND, "the writer has not waited");
                writer.shutdown().await
            };
            tokio::try_join!(send, reader.read_to_end(&mut received))?;
            assert!(sent == received);
            Ok(())
        });
    });
}

#[test]
fn a_partition_in_one_direction_delays_only_that_direction() {
    Simulation::seeds(0..3).check(|world| {
        let read = echo(world);
        let answered = Rc::new(Cell::new(false));
        let result = answered.clone();
        world.processes(["alice"], async move |process| {
            let mut stream = process.dial("echo:7").await?;
            sleep(SECOND).await;
            stream.write_u8(1).await?;
            result.set(stream.read_u8().await? == 1);
            Ok(())
        });
        world.run_for(SECOND / 2);
        world.partition_one_way(&["echo"], &["alice"], 5 * SECOND);
        world.run_for(4 * SECOND);
        assert_eq!((read.get(), answered.get()), (1, false));
        world.run_until(2 * SECOND, || answered.get());
    });
}

#[test]
fn the_other_end_learns_of_a_crash_and_a_reset_but_not_of_a_power_cut() {
    let cases = [
        (Fault::Crash, Some(ErrorKind::UnexpectedEof)),
        (Fault::ResetConnections, Some(ErrorKind::ConnectionReset)),
        (Fault::PowerCut, None),
    ];
    for (fault, expected) in cases {
        Simulation::seeds(0..2).check(move |world| {
            world.coarse_timers();
            echo(world);
            let seen = Rc::new(Cell::new(None));
            let result = seen.clone();
            world.processes(["alice"], async move |process| {
                let mut stream = process.dial("echo:7").await?;
                let read = timeout(10 * SECOND, stream.read_u8()).await;
                result.set(Some(read.ok().and_then(Result::err).map(|error| error.kind())));
                Ok(())
            });
            world.run_for(SECOND);
            world.inject("echo", fault, SECOND);
            world.run_for(11 * SECOND);
            assert_eq!(seen.get(), Some(expected), "{fault:?}");
        });
    }
}
