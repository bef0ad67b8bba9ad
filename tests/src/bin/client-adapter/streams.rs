//! Passes the events of watches, views and subscriptions on to the runner.

use std::collections::BTreeMap;

use atomix::{Error, MapChange, StreamItem, SyncItem};
use serde_json::{Value, json};

use crate::Adapter;
use crate::scope::Scope;

impl Adapter {
    pub(crate) async fn watch(&self, scope: &mut Scope) -> Result<Value, Error> {
        let mut items = self.map.watch().await?.syncing();
        loop {
            let event = match items.next().await? {
                SyncItem::Restart | SyncItem::Change(MapChange::Cleared { .. }) => json!(["restart"]),
                SyncItem::Synced => json!(["synced"]),
                SyncItem::Change(MapChange::Removed { key, .. }) => json!(["remove", key]),
                SyncItem::Change(
                    MapChange::Current { key, entry }
                    | MapChange::Added { key, entry }
                    | MapChange::Updated { key, new: entry, .. },
                ) => json!(["put", key, entry.value]),
            };
            scope.reply(Ok(event)).await;
        }
    }

    pub(crate) async fn view(&self, scope: &mut Scope) -> Result<Value, Error> {
        let view = self.map.view().await?;
        loop {
            scope.reply(Ok(json!(BTreeMap::from_iter(view.entries()?)))).await;
            view.changed().await?;
        }
    }

    pub(crate) async fn subscribe(&self, scope: &mut Scope) -> Result<Value, Error> {
        let mut messages = self.topic.on_message().await?.resubscribing();
        scope.reply(Ok(json!(["subscribed"]))).await;
        loop {
            let event = match messages.next().await? {
                StreamItem::Value(message) => json!(["message", message]),
                StreamItem::Gap => json!(["gap"]),
            };
            scope.reply(Ok(event)).await;
        }
    }
}
