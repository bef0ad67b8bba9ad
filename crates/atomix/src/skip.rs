//! Lets `atomix import` make a cluster's IDs and fencing tokens [skip ahead](atomix_protocol::skip).

use atomix_client::ClientError;
use atomix_protocol::EntryNumber;
use atomix_protocol::feature::Feature;
use atomix_protocol::question::{FindKind, KindState};
use atomix_protocol::skip::{FARTHEST, HIGHEST, feature_for};

use crate::{Atomix, Consistency, Error, Index, ResourceError};

impl Atomix {
    /// The highest number that a cluster can skip to while its IDs remain below 2^53.
    #[doc(hidden)]
    pub const HIGHEST_SKIP: Index = HIGHEST.to_application();
    /// The highest number that a cluster skips to.
    #[doc(hidden)]
    pub const FARTHEST_SKIP: Index = FARTHEST.to_application();

    /// Returns whether [`Atomix::skip_past`] would succeed, without changing anything.
    ///
    /// # Errors
    /// Fails if the leader can't be reached.
    #[doc(hidden)]
    pub async fn can_skip_past(&self, number: Index) -> Result<bool, Error> {
        // Every cluster is already past its first entry.
        let feature = feature_for(EntryNumber::from_application(number));
        Ok(number <= Self::FARTHEST_SKIP && self.skip_with(feature, Index(1)).await?)
    }

    /// Asks the leader to give all later log entries higher numbers than `number`. The leader responds before
    /// the skip is committed, so you must check the number of a later command.
    ///
    /// Returns `false` if the number is too high, if the cluster's upgrade isn't finished, or if this client
    /// doesn't have the `manage` permission at `/`.
    ///
    /// # Errors
    /// Fails if the leader can't be reached.
    #[doc(hidden)]
    pub async fn skip_past(&self, number: Index) -> Result<bool, Error> {
        self.skip_with(feature_for(EntryNumber::from_application(number)), number).await
    }

    async fn skip_with(&self, feature: Feature, number: Index) -> Result<bool, Error> {
        let session = self.session().await?;
        let question = FindKind { kind: feature.name().into() }.encode();
        let answer = session.query(question, Consistency::Linearizable).await.map_err(ResourceError::from)?;
        if FindKind::read_answer(&answer.body) != Some(KindState::On) {
            return Ok(false);
        }
        let cluster = session.cluster();
        let (options, transport) = self.options_and_transport();
        let servers = options.with_present_members().servers;
        match atomix_client::skip_past(transport, &servers, cluster, number, options.connect_timeout).await {
            Err(ClientError::Denied(_)) => Ok(false),
            result => Ok(result?),
        }
    }
}
