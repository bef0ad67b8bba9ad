//! Embeds an Atomix server in your service, with configuration, health checks, metrics and graceful shutdown.
//!
//! This crate gives an embedded server the same operational features as the standalone `atomix serve`
//! command. [`Settings`] reads the configuration from a TOML file and environment variables, and [`Service`]
//! runs the server.
//!
//! This example starts a server, adds `/live` and `/ready` to an axum application, and shuts both down
//! gracefully on SIGTERM or SIGINT:
//!
//! ```no_run
//! use atomix_service::{Service, Settings};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // For example: ATOMIX_LISTEN=10.0.0.7:8701 ATOMIX_SEEDS=shop.internal:8701 ATOMIX_DATA_DIR=/data
//! //              ATOMIX_TLS_CA_KEY=/secrets/ca.key
//! let service = Service::builder(Settings::from_env()?).start().await?;
//! let app = axum::Router::new().merge(service.routes());
//! let listener = tokio::net::TcpListener::bind("0.0.0.0:8080").await?;
//! let server = axum::serve(listener, app).with_graceful_shutdown(service.stopping());
//! service.shutdown_after(server, std::time::Duration::from_secs(5)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! For a walkthrough from startup to shutdown, see `docs/guide/embedding.md` in the repository. To back up
//! and restore the cluster's data, see [`atomix::backup`].
//!
//! # Using your own metrics recorder
//!
//! Your recorder must be built on the same version of the `metrics` crate as Atomix, because each version has
//! its own global recorder. If `cargo tree -i metrics` lists two versions, use the `admin` setting for
//! Atomix's metrics, and serve yours at another port.
//!
//! Install the recorder before you start the server, which registers its metrics as it starts:
//!
//! ```rust
//! use atomix::Cluster;
//! use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // The dashboard and alert rules need histograms. Without buckets, the exporter produces summaries.
//!     let seconds = [0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0, 60.0];
//!     let prometheus = PrometheusBuilder::new()
//!         .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &seconds)?
//!         .install_recorder()?;
//!
//!     let cluster = Cluster::dev(1).await?; // stands in for your `Service` or `Replica`
//!
//!     // A real service returns this text from its `/metrics` route. It must also call
//!     // `prometheus.run_upkeep()` every few seconds, which frees the memory of histogram samples.
//!     let text = prometheus.render();
//!     assert!(text.contains("atomix_has_leader"));
//!     assert!(text.contains("atomix_turn_seconds_bucket"));
//!
//!     cluster.shutdown().await?;
//!     Ok(())
//! }
//! ```

#![cfg(unix)]
#![forbid(unsafe_code)]

mod admin;
mod builder;
mod error;
mod full_disks;
mod health;
mod http;
#[cfg(test)]
mod metrics_versions;
mod service;
mod settings;

pub use crate::builder::ServiceBuilder;
pub use crate::error::ServiceError;
pub use crate::service::Service;
pub use crate::settings::Settings;

/// Internal items that are shared with the `atomix` command. They can change without notice.
#[doc(hidden)]
pub mod internal {
    pub use crate::admin::Admin;
    pub use crate::builder::set;
    pub use crate::health::Health;
    pub use crate::http::{Certificates, Http, bind, bind_flag, request_threads};
    pub use crate::settings::check::{HTTPS, ValidSettings};
    pub use crate::settings::flags::Flags;
    pub use crate::settings::layers::{Layers, Origin, Setting, Values};
    pub use crate::settings::security::{TLS, ca_beside, check_exposure, warn_of_exposure};
    pub use crate::settings::{data_dir, sources, values, variables};
}

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/embedding.md")]
struct Embedding;
