//! Tests who can use a message bus, whose requests don't pass through the servers.

use std::sync::Arc;
use std::time::Duration;

use atomix::messaging::bus::Bus;
use atomix::resource::{Handle, Sharing, View};
use atomix::tls::{TlsTransport, Validity};
use atomix::{Atomix, BusError, DistributedMessageBus, Right, SessionEnd};
use atomix_transport::Transport;
use bytes::Bytes;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::permissions::{SERVER, Test, TlsServer, forbidden};

const PATH: &str = "/a/bus";

/// Opens the bus at the address `name:1`, and serves `name` until the bus closes.
async fn serving(client: &Atomix, name: &str) -> Test<(DistributedMessageBus, JoinHandle<()>)> {
    let bus = client.bus(PATH).await?;
    bus.open(&format!("{name}:1")).await?;
    let mut requests = bus.consumer::<u32, u32>(name).await?;
    let consumer = tokio::spawn(async move {
        while let Ok(request) = requests.next().await {
            _ = request.reply(&1);
        }
    });
    Ok((bus, consumer))
}

async fn call(bus: &DistributedMessageBus, name: &str) -> Result<u32, BusError> {
    bus.producer(name).send(&7_u32).await
}

#[tokio::test(start_paused = true)]
async fn a9_a_client_that_loses_write_neither_sends_nor_receives() -> Test {
    for (recovers, keeps_read, holds_guard) in [
        (false, true, false),
        (true, true, false),
        (true, true, true),
        (false, false, false),
        (true, false, false),
    ] {
        let cluster = TlsServer::start(1 << 30).await?;
        let permissions = cluster.superuser().permissions().await?;
        permissions.add("write", &[Right::Read], if keeps_read { "/a" } else { "/b" }).await?;
        permissions.add("write", &[Right::Own], "/c").await?;
        let files = cluster.authority.client("write", Validity::days(1))?.files();
        let builder = cluster.cluster.client_builder().tls(files);
        let client = if recovers { builder } else { builder.end_with_session() }.connect([SERVER]).await?;
        let (shop, _) = serving(&cluster.superuser(), "shop").await?;
        let (web, consumer) = serving(&client, "web").await?;
        assert_eq!((call(&web, "shop").await, call(&shop, "web").await), (Ok(1), Ok(1)));
        // A guard keeps the client from opening its next session.
        let guard = if holds_guard { Some(client.lock("/c/lock").await?.lock().await?) } else { None };

        permissions.remove("write", &[Right::Write], "/a").await?;
        for seconds in [3, 30] {
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(
                call(&web, "shop").await,
                Err(BusError::NotOpen),
                "{recovers} {keeps_read} {holds_guard}"
            );
            assert!(call(&shop, "web").await.is_err_and(|error| error.is_not_done()));
        }
        assert!(consumer.is_finished());
        assert_eq!(client.session_end(), Some(SessionEnd::Denied));

        if recovers && keeps_read {
            drop(guard);
            sleep(Duration::from_secs(30)).await;
            forbidden(web.open("web:1").await);
            permissions.add("write", &[Right::Write], "/a").await?;
            web.open("web:1").await?;
            assert_eq!(call(&web, "shop").await, Ok(1));
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a9_other_changes_to_the_rules_end_no_session() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let permissions = cluster.superuser().permissions().await?;
    permissions.add("manage", &[Right::Read], "/a").await?;
    let clients =
        [cluster.client("read").await?, cluster.client("write").await?, cluster.client("manage").await?];
    let [reader, writer, former] = &clients;
    let (bus, _) = serving(writer, "shop").await?;
    let unopened = reader.bus(PATH).await?;
    forbidden(unopened.open("reader:1").await);
    let closed = former.bus(PATH).await?;
    closed.open("former:1").await?;
    drop(closed);
    let _unopened = former.bus(PATH).await?;

    permissions.remove("manage", &[Right::Manage], "/a").await?;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(clients.each_ref().map(Atomix::session_end), [None; 3]);
    assert_eq!(call(&bus, "shop").await, Ok(1));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a9_a_watcher_that_loses_write_learns_no_more_identities_and_keeps_its_session() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let permissions = cluster.superuser().permissions().await?;
    permissions.add("write", &[Right::Read], "/a").await?;
    let (former, writer) = (cluster.client("write").await?, cluster.client("manage").await?);
    let (ended, continued) = (places(&former).await?, places(&writer).await?);
    let _old = serving(&writer, "old").await?;

    permissions.remove("write", &[Right::Write], "/a").await?;
    let _new = serving(&cluster.superuser(), "new").await?;
    sleep(Duration::from_secs(15)).await;
    assert_eq!((ended.last_known().len(), continued.values()?.len()), (1, 2));
    assert!(ended.values().is_err_and(|error| error.is_denied()));
    assert_eq!(former.session_end(), None);
    Ok(())
}

async fn places(client: &Atomix) -> Test<View<Bus>> {
    Ok(View::new(Handle::open(&client.session().await?, PATH, &(), Sharing::Own).await?).await?)
}

/// Returns whether the consumer at `shop:1` welcomes a caller who asks for this identity.
async fn is_welcomed(transport: &dyn Transport, identity: u64) -> Test<bool> {
    let mut connection = transport.connect("shop:1").await?;
    let hello = atomix_protocol::codec::to_bytes(&(0_u8, 1_u16, identity));
    connection.sender.send(&mut vec![hello]).await?;
    let mut frames = Vec::new();
    _ = connection.receiver.receive(&mut frames).await;
    Ok(frames.first() == Some(&Bytes::from_static(&[1])))
}

#[tokio::test(start_paused = true)]
async fn a9_a_certificate_alone_reaches_no_consumer() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    cluster.superuser().permissions().await?.add("stranger", &[Right::Manage], "/b").await?;
    let writer = cluster.client("write").await?;
    let _shop = serving(&writer, "shop").await?;
    for name in ["stranger", "read"] {
        forbidden(places(&cluster.client(name).await?).await);
    }
    let identity = places(&writer).await?.values()?.values().next().ok_or("no place")?.identity;

    let plain: Arc<dyn Transport> = cluster.cluster.transport();
    let tls = |name| -> Test<Arc<dyn Transport>> {
        let files = cluster.authority.client(name, Validity::days(1))?.files();
        Ok(TlsTransport::new(plain.clone(), files)?.between_clients().ok_or("no transport")?)
    };
    assert!(is_welcomed(&*tls("write")?, identity).await?);
    assert!(!is_welcomed(&*tls("stranger")?, 0).await?);
    // The bus has no setting for TLS, and uses it because its client does.
    assert!(!is_welcomed(&*plain, identity).await?);
    Ok(())
}
