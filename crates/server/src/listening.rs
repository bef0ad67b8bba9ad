//! Opens a server's listener, and tells it the addresses at which the server can be reached.

use std::sync::Arc;

use atomix_engine::Recovered;
use atomix_protocol::{Address, Member};
use atomix_transport::{Listener, Transport, TransportError};
use tracing::warn;

use crate::{ServerError, ServerOptions, exposure};

/// Returns a future that opens the listener. It borrows nothing, so it can run on the server's own runtime.
pub(crate) fn listen(
    transport: &Arc<dyn Transport>,
    options: &ServerOptions,
    recovered: &Recovered,
) -> impl Future<Output = Result<Box<dyn Listener>, ServerError>> + use<> {
    let known = recovered.configuration.as_ref().zip(recovered.identity.as_ref());
    let recorded = known.and_then(|(known, own)| known.member_by_incarnation(own.incarnation)).cloned();
    open(transport.clone(), options.clone(), recovered.configuration.is_some(), recorded)
}

/// Opens the listener. `recorded` is the server's own entry in the configuration that it has stored.
async fn open(
    transport: Arc<dyn Transport>,
    options: ServerOptions,
    has_data: bool,
    recorded: Option<Member>,
) -> Result<Box<dyn Listener>, ServerError> {
    let address = options.listen.as_ref().unwrap_or(&options.address);
    let mut listener =
        transport.listen(address.as_str()).await.map_err(|error| cannot_listen(address, error))?;
    exposure::check(&*listener, address, &options, has_data)?;
    let advertised = if options.listen.is_some() { options.address.to_string() } else { listener.address() };
    let mut own = vec![advertised];
    own.extend(recorded.iter().map(|member| member.peer_address.to_string()));
    own.dedup();
    let lists = options.seeds.iter().chain(&options.bootstrap).chain(&options.join);
    let for_clients =
        options.client_address.iter().chain(recorded.iter().map(|member| &member.client_address));
    let shared = Vec::from_iter(lists.chain(for_clients).chain(&options.listen).map(Address::to_string));
    listener.set_addresses(&own, &shared).map_err(|error| cannot_listen(address, error))?;
    for superuser in &options.superusers {
        warn!(superuser, "this client is a superuser, so the access rules don't apply to it on this server");
    }
    Ok(listener)
}

fn cannot_listen(address: &Address, error: TransportError) -> ServerError {
    let reason = match error {
        TransportError::CannotListen { reason, .. } => reason,
        other => other.to_string(),
    };
    ServerError::CannotListen { address: address.to_string(), reason }
}
