//! A service that embeds an Atomix server in each of its instances. It sells numbered tickets: to buy one,
//! send the buyer's name to `POST /tickets`.

use atomix::{Atomix, HasEffect, resource::prelude::*};
use atomix_service::{Service, Settings};
use axum::{Router, extract::State, http::StatusCode, routing::post};
use tokio::{net::TcpListener, sync::OnceCell};

/// The buyers, in the order of their tickets.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Tickets(Vec<String>);

#[resource(kind = "shop/tickets", handle = DistributedTickets)]
impl Tickets {
    #[command(1)]
    fn sell(&mut self, buyer: String) -> usize {
        self.0.push(buyer);
        self.0.len()
    }

    #[query(2)]
    fn buyers(&self) -> Vec<String> {
        self.0.clone()
    }
}

async fn tickets(atomix: &Atomix) -> Result<&'static DistributedTickets, StatusCode> {
    static HANDLE: OnceCell<DistributedTickets> = OnceCell::const_new();
    HANDLE.get_or_try_init(|| atomix.get("/tickets")).await.or(Err(StatusCode::SERVICE_UNAVAILABLE))
}

/// 503 invites a retry, which could sell a second ticket unless the call was *not done*.
fn status_of(error: impl HasEffect) -> StatusCode {
    if error.is_not_done() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::INTERNAL_SERVER_ERROR }
}

async fn sell(State(atomix): State<Atomix>, buyer: String) -> Result<String, StatusCode> {
    Ok(tickets(&atomix).await?.sell(buyer).await.map_err(status_of)?.to_string())
}

async fn list(State(atomix): State<Atomix>) -> Result<String, StatusCode> {
    Ok(tickets(&atomix).await?.buyers().await.or(Err(StatusCode::SERVICE_UNAVAILABLE))?.join("\n"))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_env_filter(std::env::var("RUST_LOG").unwrap_or("info".into())).init();
    let listener = TcpListener::bind(std::env::var("SHOP_LISTEN").unwrap_or("0.0.0.0:8080".into())).await?;
    let builder = Service::builder(Settings::from_env()?).registry(|kinds| kinds.with::<Tickets>());
    let service = builder.start().await?;
    let app = Router::new().route("/tickets", post(sell).get(list)).merge(service.routes());
    let server = axum::serve(listener, app.with_state(service.replica().atomix()));
    let server = server.with_graceful_shutdown(service.stopping());
    Ok(service.shutdown_after(server, std::time::Duration::from_secs(5)).await?)
}
