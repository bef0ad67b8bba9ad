//! `atomix shards`.

mod member;
mod status;

use atomix::resource::encoding::Any;
use atomix::shards::{Layout, ShardId};
use atomix::{Atomix, DistributedShards, Error, ResourceError};
use atomix_http::json::Data;
use serde_json::json;

use crate::args::{At, ResourceQuery, ShardLayout, Shards};
use crate::client::session;
use crate::exit::{Exit, Result, bail, ensure, say};
use crate::output::clients::json_line;
use crate::output::text::{WithData, escape, field, or_unreadable};

type AnyShards = DistributedShards<Any>;

/// Runs `atomix shards`. Returns the exit code.
pub(crate) async fn run(args: Shards) -> Result<u8> {
    match args {
        Shards::Run(args) => member::run(&args).await?,
        Shards::Status(query) => status::run(query).await?,
        Shards::Owner { look, key, shard } => owner(look, key.unwrap_or_default(), shard).await?,
        Shards::Set { at, layout } => {
            let Some(layout) = layout_of(&layout) else {
                bail!(Usage, "specify the shards with --shards or --names")
            };
            session::with(&at.cluster, async |atomix| set(atomix, &at.path, layout).await).await?;
        }
        Shards::Remove { at, member } => {
            let is_removed = at.find(async |shards: AnyShards| Ok(shards.remove(&member).await?)).await?;
            ensure(is_removed, format!("{} has no member `{}`", at.path, escape(&member)))?;
        }
    }
    Ok(Exit::Ok as u8)
}

fn layout_of(ShardLayout { shards, names }: &ShardLayout) -> Option<Layout> {
    shards.map(Layout::from).or_else(|| names.as_ref().map(Layout::names))
}

async fn set(atomix: &Atomix, path: &str, layout: Layout) -> Result {
    let shards: AnyShards = match atomix.shards(path, layout.clone()).await {
        Err(Error::Resource(ResourceError::OtherConfiguration { .. })) => atomix.get(path).await?,
        opened => opened?,
    };
    Ok(shards.set_layout(layout).await?)
}

async fn owner(ResourceQuery { at, json }: ResourceQuery, key: String, number: Option<u32>) -> Result {
    let At { path, cluster } = &at;
    let found = session::with(cluster, async |atomix| {
        ensure(atomix.exists(path).await?.is_some(), format!("there are no shards at {path}"))?;
        let shards: AnyShards = atomix.get(path).await?;
        let owner = match number {
            Some(number) => shards.owner(number).await?,
            None => shards.owner_of(&key).await?,
        };
        if let Some(owner) = owner {
            return Ok(owner);
        }
        let shard = match (number, shards.layout().await?) {
            (None, layout) => layout.shard_of(&key),
            (Some(number), Layout::Count(count)) if number < count => Some(ShardId::Number(number)),
            (Some(_), _) => None,
        };
        match shard {
            Some(shard) => bail!("shard {shard} currently has no owner: see `atomix shards status {path}`"),
            None => bail!("{path} has no such shard"),
        }
    });
    let owner = found.await?;
    let data = or_unreadable(owner.data());
    if json {
        let fields = json!({
            "shard": atomix_http::json::shard_json(owner.shard()),
            "member": owner.member(),
            "session": owner.session(),
            "token": owner.token(),
        });
        say!("{}", json_line(&WithData { fields, data: Some(Data(data)) }));
    } else {
        let shard = escape(&owner.shard().to_string());
        say!("{shard}\t{}\t{}\t{}", escape(owner.member()), owner.token(), field(&data, false));
    }
    Ok(())
}
