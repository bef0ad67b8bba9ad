//! The body of the request that completes a task.

use atomix::queue::Dropped;
use atomix::resource::encoding::encode_value;
use serde::{Deserialize, Deserializer};
use utoipa::ToSchema;

use super::grant::Ending;
use crate::problem::{Code, Result};
use crate::request::json::Data;

/// The result of a task.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TaskCompletion {
    /// The handler's result, up to 256 KiB. The queue only keeps it if the submitter or its settings ask it to.
    #[serde(default, deserialize_with = "present")]
    result: Option<Data>,
    /// Why you don't send the result that the handler returned. Use `not-kept` if the task's `keeps_result`
    /// is `false`, so that the result doesn't reach the cluster's log needlessly.
    #[schema(inline)]
    dropped: Option<Unsent>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Unsent {
    NotKept,
    TooLarge,
    Unencodable,
}

/// Reads `null` as a value instead of as a missing one.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Data>, D::Error> {
    Data::deserialize(deserializer).map(Some)
}

impl TaskCompletion {
    /// Returns how the task ends. This only fails if sending the same body again could succeed.
    pub(super) fn ending(body: Result<Self>) -> Result<Ending> {
        Ok(Ending::Complete(match body {
            Ok(TaskCompletion { result: Some(Data(result)), .. }) => {
                encode_value(&result).map_err(|_| Dropped::Unencodable)
            }
            Ok(TaskCompletion { dropped: Some(Unsent::NotKept), .. }) => Err(Dropped::NotKept),
            Ok(TaskCompletion { dropped: Some(Unsent::TooLarge), .. }) => Err(Dropped::TooLarge),
            Ok(TaskCompletion { dropped: Some(Unsent::Unencodable), .. }) => Err(Dropped::Unencodable),
            Ok(TaskCompletion { dropped: None, .. }) => return Ok(Ending::Done),
            Err(problem) if problem.code == Code::TooLarge => Err(Dropped::TooLarge),
            Err(problem) if problem.code == Code::Malformed => Err(Dropped::Unencodable),
            Err(problem) => return Err(problem),
        }))
    }
}
