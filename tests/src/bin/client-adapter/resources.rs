//! Runs the commands for the resources that only their own scenarios use.

use std::time::Duration;

use atomix::queue::Schedule;
use atomix::{DistributedRateLimiter, Error, Rate};
use serde_json::{Value, json};

use crate::Adapter;
use crate::calls::{Guards, fenced};
use crate::scope::Command;

const RATE: Rate = Rate::per_hour(1).with_burst(10);

impl Adapter {
    pub(crate) async fn call_resource(&self, command: Command, guards: &Guards) -> Result<Value, Error> {
        let at = |name| format!("{}/{name}", self.path);
        Ok(match command {
            Command::SetAdd { value } => {
                let set = self.atomix.set::<String>(&at("set")).await?;
                json!(fenced!(set, guards).add(&value).await?)
            }
            Command::MultimapPut { value } => {
                let multimap = self.atomix.multimap::<String, String>(&at("multimap")).await?;
                json!(fenced!(multimap, guards).put("k", &value).await?)
            }
            Command::Push { value } => {
                let queue = self.atomix.queue::<String>(&at("queue")).await?;
                fenced!(queue, guards).push(&value).await?;
                Value::Null
            }
            Command::Pop => json!(self.atomix.queue::<String>(&at("queue")).await?.pop().await?),
            Command::NextId => json!(self.atomix.ids(&at("ids")).await?.next_id().await?.to_string()),
            Command::SetPermits { permits } => {
                json!(self.atomix.semaphore(&at("semaphore"), 1).await?.set_permits(permits).await?)
            }
            Command::AcquireAll { key, requests, tokens } => {
                let first = self.atomix.rate_limiter(&at("requests"), RATE).await?;
                let second = self.atomix.rate_limiter(&at("tokens"), RATE).await?;
                let limits = [(&first, &*key, requests), (&second, &*key, tokens)];
                let joint = DistributedRateLimiter::try_acquire_all(&limits).await?;
                json!([joint.is_permitted(), Vec::from_iter(joint.limits().iter().map(|it| it.remaining()))])
            }
            Command::Settle { key, estimated, actual } => {
                self.atomix.rate_limiter(&at("tokens"), RATE).await?.settle(&key, estimated, actual).await?;
                Value::Null
            }
            Command::Schedule => {
                match self.tasks.schedule("s", Schedule::every(Duration::from_secs(1)), "tick").await? {}
            }
            other => self.call_journal(other, guards).await?,
        })
    }
}
