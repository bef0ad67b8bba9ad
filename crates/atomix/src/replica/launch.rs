//! Starting a replica, which opens its storage, starts its server and creates its client.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use atomix_client::{ExpectedName, OwnServer, read_addresses};
use atomix_protocol::Address;
use atomix_protocol::nameplate::parse_name;
use atomix_resource::StateMachine;
use atomix_server::{ConfiguredBy, Server};
use atomix_storage::Storage;
use atomix_transport::Transport;

use super::lazy_client;
use super::{OwnClient, Replica, ReplicaBuilder};
use crate::Error;
use crate::atomix::check_command_bytes;
use crate::guests::GuestRoutes;

impl ReplicaBuilder {
    /// Makes errors refer to the settings of `atomix serve` instead of the methods of this builder.
    #[doc(hidden)]
    pub fn configured_by(mut self, way: ConfiguredBy) -> Self {
        self.server.configured_by = way;
        self
    }

    /// Runs the validation that starting with these lists of servers would run, without opening the storage
    /// or listening.
    #[doc(hidden)]
    pub fn check(mut self, seeds: &[String], bootstrap: &[String], join: &[String]) -> Result<(), Error> {
        let listed =
            |list: &[String]| Vec::from_iter(list.iter().map(|address| Address::new(address.as_str())));
        (self.server.seeds, self.server.bootstrap, self.server.join) =
            (listed(seeds), listed(bootstrap), listed(join));
        let transport = self.credentials.clone().transport()?;
        self.prepare(&*transport)?;
        self.server.check(&*transport).map_err(|error| Error::starting(None, error))
    }

    /// Brings the addresses into the transport's form, and validates what the server doesn't validate itself.
    fn prepare(&mut self, transport: &dyn Transport) -> Result<(), Error> {
        check_command_bytes(self.server.command_bytes)?;
        let read = |written: &[Address]| read_addresses(transport, written);
        self.server.bootstrap = read(&self.server.bootstrap)?;
        let joins = !self.server.join.is_empty();
        self.server.join = read(&self.server.join)?;
        if joins && self.server.join.is_empty() {
            return Err(no_servers_to_join());
        }
        let has_seeds = !self.server.seeds.is_empty();
        self.server.seeds = read(&self.server.seeds)?;
        if has_seeds && self.server.seeds.is_empty() {
            return Err(no_seeds());
        }
        let own = &mut self.server.address;
        let listen = &mut self.server.listen;
        let client = &mut self.server.client_address;
        for address in [Some(own), listen.as_mut(), client.as_mut()].into_iter().flatten() {
            match &read(std::slice::from_ref(address))?[..] {
                [read] => *address = read.clone(),
                _ => return Err(Error::Settings(format!("`{address}` is not a single address"))),
            }
        }
        Ok(())
    }

    pub(super) async fn launch(mut self) -> Result<Replica, Error> {
        let name =
            self.server.cluster_name.as_deref().map(parse_name).transpose().map_err(Error::Settings)?;
        let name = name.map(|name| ExpectedName { name, accepts_unnamed: true });
        let (transport, renewal) = self.credentials.clone().renewable()?;
        self.prepare(&*transport)?;
        let has_seeds = !self.server.seeds.is_empty();
        self.server.data_dir = self.data_dir.clone().or(self.server.data_dir);
        let storage = match (self.storage, &self.data_dir) {
            (Some(storage), None) => storage,
            (None, Some(path)) => open_directory(path.clone(), self.segment_bytes).await?,
            (Some(_), Some(_)) => {
                return Err(Error::Settings(
                    "both a data directory and a custom storage backend were configured; choose one".into(),
                ));
            }
            (None, None) => return Err(Error::Settings("no data directory was given".into())),
        };
        let mut routes = GuestRoutes::of(&renewal, name);
        let (listening, acceptor) = routes.with_acceptor(transport.clone());
        let transport = routes.guard(transport);
        self.client.embedded_kinds = self.registry.kinds().into_iter().map(|known| known.kind).collect();
        let longest_hand_over = if has_seeds { self.server.hand_over_timeout } else { Duration::ZERO };
        let (_, longest_election_timeout) = self.server.election_timeout;
        let bootstrap = Arc::from(self.server.bootstrap.as_slice());
        let server = Server::start(self.server, listening, storage, Box::new(self.registry)).await;
        let server = server.map_err(|error| Error::starting(self.data_dir.as_deref(), error))?;
        let own_server = OwnServer {
            read_status: Arc::new(server.status_reader()),
            bootstrap,
            is_stopping: Arc::default(),
        };
        let mut client_options = self.client;
        // Give the client only this server's address, and let it learn the other members from there. The
        // configured addresses might include servers of another cluster.
        client_options.servers = vec![server.address().clone()];
        client_options.own_server = Some(own_server);
        routes.local_acceptor = acceptor.map(|acceptor| (server.address().clone(), acceptor));
        let client = OwnClient::new(lazy_client(&client_options, transport.clone(), routes));
        if has_seeds {
            client.report_to(server.remark());
        }
        Ok(Replica {
            server,
            data_dir: self.data_dir,
            client_options,
            transport,
            client,
            renewal,
            longest_hand_over,
            longest_election_timeout,
        })
    }
}

pub(super) fn no_seeds() -> Error {
    Error::Settings("no seeds were given: provide the address of at least one instance".into())
}

pub(super) fn no_servers_to_join() -> Error {
    Error::Settings(
        "the list of servers to join is empty; provide the address of at least one member of the cluster"
            .into(),
    )
}

#[cfg(feature = "file")]
async fn open_directory(path: PathBuf, segment_bytes: Option<u64>) -> Result<Box<dyn Storage>, Error> {
    use atomix_host::files::{Need, obstacle};
    use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
    let folder = path.clone();
    let opening = tokio::task::spawn_blocking(move || {
        let mut options = FileOptions::default();
        if let Some(bytes) = segment_bytes {
            options.segment_bytes = bytes;
        }
        let storage = FileStorage::open(Box::new(FolderDisk::open(&folder)?), options);
        // Warn about inaccessible files now. The storage opens some files only when it needs them, and would
        // then report the problem as a disk failure.
        if storage.is_ok()
            && let Some((file, cause)) = obstacle(&folder, Need::WriteDirectory)
            && atomix_storage_file::is_reserved(&file)
        {
            tracing::warn!(
                "the data directory contains a file that this server can't use, and the server will stop \
                 when it needs that file: {cause}"
            );
        }
        storage
    });
    match opening.await {
        Ok(Ok(storage)) => Ok(Box::new(storage)),
        Ok(Err(error)) => Err(Error::opening(Some(&path), error)),
        Err(error) => Err(Error::Stopped(error.to_string())),
    }
}

#[cfg(not(feature = "file"))]
async fn open_directory(_path: PathBuf, _segment_bytes: Option<u64>) -> Result<Box<dyn Storage>, Error> {
    Err(Error::Settings("no storage configured: provide one or enable the `file` feature".into()))
}
