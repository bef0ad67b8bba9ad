//! Connects the cluster's ACL rules and access tokens to the linearizability checker. Whenever any rules
//! exist, one of them gives the test applications full access.

use atomix::permissions::{ANONYMOUS, PermissionRefusal, Rule};
use atomix::resource::CallError;
use atomix::{AccessToken, Atomix, DistributedPermissions, Right};

use crate::data::linearizability::{Client, Pending, Subject, Table};
use crate::data::program::Step;

/// Key of the programs' own rule in the reference model. The key `n` is the rule of the client `user-n`.
const MANAGER: i64 = -1;

impl Subject for DistributedPermissions {
    const KIND: &str = "permissions";
    const METHODS: &str = "add add_all remove clear list add_token remove_token";

    async fn open(atomix: &Atomix) -> Step<Self> {
        atomix.permissions().await
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let key = client.program.random(0..4);
        let user = format!("user-{key}");
        let write = if client.program.one_in(2) {
            let rules = vec![Rule::new(ANONYMOUS, Right::Manage, "/"), Rule::new(&user, Right::Read, "/a")];
            client.write("add_all", self.add_all(rules), move |table| table.add(MANAGER) | table.add(key))
        } else {
            let remove = self.remove(&user, &[Right::Read], "/a");
            client.write("remove", remove, move |table| table.set(key, None).is_some())
        };
        Box::pin(async { write.await.map(drop) })
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let list = self.list();
        let key = |rule: &Rule| {
            rule.client.strip_prefix("user-").map_or(MANAGER, |key| key.parse().expect("a key"))
        };
        let keys = async move { list.await.map(|listing| listing.rules.iter().map(key).collect()) };
        let keys = client.read("list", keys, |table| table.keys(..));
        Box::pin(async { keys.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        let key = client.program.random(0..4);
        match client.program.random(0..8) {
            0 => client.write("clear", self.clear(), Table::clear).await,
            1 => add_and_remove_token(self, client).await,
            2..5 => {
                let add = async {
                    match self.add(&format!("user-{key}"), &[Right::Read], "/a").await {
                        Err(CallError::Refused(PermissionRefusal::NoManager)) => Ok(None),
                        result => result.map(Some),
                    }
                };
                client
                    .write("add", add, move |table| table.has(MANAGER).then(|| table.add(key)))
                    .await
                    .map(drop)
            }
            _ => self.write(client).await,
        }
    }
}

async fn add_and_remove_token(permissions: &DistributedPermissions, client: &Client<'_>) -> Step {
    let token = AccessToken::new(&format!("token-of-a-test-{}", client.program.serial()));
    let id = permissions.add_token("user", &token).await?;
    let is_listed = async || Step::Ok(permissions.list().await?.tokens.iter().any(|token| token.id == id));
    client.program.beat().await;
    assert!(is_listed().await?, "token {id} is lost");
    client.mark("add_token");
    assert!(permissions.remove_token(id).await?, "token {id} is lost");
    assert!(!is_listed().await?, "token {id} is still there");
    client.mark("remove_token");
    Ok(())
}
