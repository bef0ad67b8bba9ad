//! Sends a request over a message bus. The request and its response travel directly between the two clients.
//!
//! Run it with `cargo run --example bus`.

use atomix::Cluster;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let shop = cluster.client().await?.bus("/shop").await?;
    let customer = cluster.client().await?.bus("/shop").await?;

    // Each client listens on its own address. In a container, use `open_advertising` instead.
    println!("the shop listens at {}", shop.open("127.0.0.1:0").await?);
    println!("the customer listens at {}", customer.open("127.0.0.1:0").await?);

    // By the time `consumer` returns, all other clients know about this consumer.
    let mut requests = shop.consumer::<String, u32>("price").await?;
    tokio::spawn(async move {
        while let Ok(request) = requests.next().await {
            println!("the shop is asked for the price of {}", request.message());
            if let Err(error) = request.reply(&120) {
                println!("the shop can't reply: {error}");
            }
        }
    });

    let cents: u32 = customer.producer("price").send("apples").await?;
    println!("the customer is told {cents} cents");
    assert_eq!(cents, 120);
    Ok(cluster.shutdown().await?)
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
