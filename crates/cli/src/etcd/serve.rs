//! Serves the etcd API on `--etcd-listen`. The gateway runs on its own threads so that it doesn't block the
//! thread that runs consensus.

use std::net::TcpListener;

use atomix::Replica;
use atomix::guests::Reception;
use atomix_etcd::{Gateway, GatewayBuilder};
use atomix_http::server::ConnectionLimits;
use atomix_service::internal::{Flags, bind_flag, check_exposure, request_threads, set};

use crate::exit::{Result, failure};

/// This module's log target, which operators use in log filters.
const LOG_TARGET: &str = "atomix_cli::etcd";

/// The socket for `--etcd-listen`. It is bound before the server loads its data, so that an address conflict
/// is reported immediately.
pub(crate) struct Listener(TcpListener);

impl Listener {
    pub(crate) fn bind(args: &Flags, has_tls: bool) -> Result<Option<Self>> {
        let Some(address) = &args.etcd_listen else { return Ok(None) };
        let listener = bind_flag("--etcd-listen", address)?;
        if !has_tls {
            check_exposure(&listener, "etcd's API", args)?;
        }
        Ok(Some(Listener(listener)))
    }

    pub(crate) fn serve(self, replica: &Replica, args: &Flags) -> Result<Gateway> {
        let builder =
            set(Gateway::builder(replica), args.etcd_advertise.as_deref(), GatewayBuilder::advertise);
        let builder = set(builder, args.etcd_quota, GatewayBuilder::quota);
        let builder = set(builder, args.etcd_retention, GatewayBuilder::retention);
        let https = args.etcd_https(Reception::from(&replica.atomix()).tls());
        let mut builder =
            set(builder, https.map_err(|error| failure!(Usage, "{error}"))?, GatewayBuilder::https);
        if args.insecure {
            builder = builder.insecure();
        }
        if args.http.is_some() {
            // Use only half of the open file limit, because the HTTP API also needs file descriptors for its
            // connections and its callers' sessions.
            let mut limits = ConnectionLimits::default();
            (limits.connections, limits.file_percent) = (65_536, 50);
            builder = builder.limits(limits);
        }
        let _entered = request_threads("atomix-etcd")?.enter();
        let gateway = builder.start(self.0)?;
        tracing::info!(target: LOG_TARGET, url = %gateway.url(), "serving etcd's API");
        Ok(gateway)
    }
}
