//! Two clients of three replicas that host the ledger.

use std::sync::Arc;

use atomix::resource::CallError;
use atomix::{Atomix, Replica};
use atomix_storage::MemoryStorage;
use atomix_transport::{MemoryNetwork, Transport};
use ledger::{Ledger, LedgerState, Overdraft, Refusal};

const SERVERS: [&str; 3] = ["one", "two", "three"];

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let network: Arc<dyn Transport> = Arc::new(MemoryNetwork::new());
    let mut replicas = Vec::new();
    for server in SERVERS {
        let builder = Replica::builder(server)
            .cluster_name("bank")
            .registry(|registry| registry.with::<LedgerState>())
            .transport(network.clone());
        replicas.push(builder.storage(Box::new(MemoryStorage::new())).start(SERVERS).await?);
    }
    replicas[0].ready().await?;

    let bank = replicas[0].atomix().get::<Ledger>("/ledger").await?;
    let mut overdrafts = bank.events();
    bank.watch().await?;
    let shop = Atomix::builder().recover().transport(network).connect(SERVERS).await?;
    let till: Ledger = shop.get("/ledger").await?;
    let transfer = |from: &str, to: &str, cents| till.transfer(from.into(), to.into(), cents);
    assert_eq!(bank.deposit("ada".into(), 500).await?, 500);
    assert_eq!(transfer("ada", "shop", 120).await?, 380);
    let refused = transfer("ada", "shop", 1_000).await;
    assert_eq!(refused, Err(CallError::Refused(Refusal::Overdrawn { balance: 380 })));
    assert_eq!(overdrafts.next().await?, Overdraft { account: "ada".into(), balance: 380, wanted: 1_000 });

    // Concurrent transfers keep the sum of the balances.
    let many: Vec<_> = (0..100)
        .map(|i| if i % 2 == 0 { transfer("ada", "shop", 3) } else { transfer("shop", "ada", 2) })
        .collect();
    for transfer in many {
        transfer.await?;
    }
    assert_eq!(
        (bank.balance("ada".into()).await?, bank.balance("shop".into()).await?),
        (Some(330), Some(170))
    );
    assert_eq!(bank.balance("nobody".into()).await?, None);
    assert_eq!(shop.exists("/ledger").await?.as_deref(), Some("example/ledger"));

    shop.close().await?;
    for replica in replicas {
        replica.shutdown().await?;
    }
    println!("ledger: ok");
    Ok(())
}
