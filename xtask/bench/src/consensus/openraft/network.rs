//! Links between openraft members.
//!
//! A call on a member's handle sends to the channel of that member's task. So direct calls already join the
//! members by channels, and this module adds no channel or task.

use std::sync::{Arc, OnceLock};

use futures_util::{Stream, TryStreamExt};
use openraft::alias::VoteOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};

use super::machine::Snapshot;
use super::{Raft, Types};

type Reply<T> = Result<T, RPCError<Types>>;

/// How the leader sends entries to a follower.
#[derive(Clone, Copy)]
pub(crate) enum Appends {
    /// One request at a time, as in openraft's own benchmark.
    Sequential,
    /// Several requests in flight, as in Atomix.
    Pipelined,
}

#[derive(Clone)]
pub(super) struct Network {
    /// Handles of the members, by id.
    pub(super) members: Arc<OnceLock<Vec<Raft>>>,
    pub(super) appends: Appends,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, id: u64, _: &()) -> Link {
        let members = self.members.get().expect("all members start before the first election");
        Link { to: members[id as usize].clone(), appends: self.appends }
    }
}

pub(super) struct Link {
    to: Raft,
    appends: Appends,
}

fn stopped(error: impl std::error::Error + 'static) -> Unreachable<Types> {
    Unreachable::new(&error)
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = u64;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Reply<AppendEntriesResponse<Types>> {
        Ok(self.to.append_entries(request).await.map_err(stopped)?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Reply<BoxStream<'s, Reply<StreamAppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        match self.appends {
            Appends::Sequential => stream_append_sequential(self, requests, option),
            Appends::Pipelined => {
                let replies = self.to.stream_append(requests).map_err(|error| RPCError::from(stopped(error)));
                let replies: BoxStream<'s, _> = Box::pin(replies);
                Box::pin(std::future::ready(Ok(replies)))
            }
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Reply<VoteResponse<Types>> {
        Ok(self.to.vote(request).await.map_err(stopped)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.to.install_full_snapshot(vote, snapshot).await.map_err(stopped)?)
    }
}
