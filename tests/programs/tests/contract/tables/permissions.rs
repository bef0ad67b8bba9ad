//! Contract rows for the cluster's ACL rules and access tokens. All rows share this one resource, so each row
//! uses a different client name.

use std::sync::atomic::{AtomicU64, Ordering};

use atomix::permissions::{ANONYMOUS, Rule};
use atomix::{AccessToken, DistributedPermissions, Right};

use crate::contract::frame::{Input, Step, Table, TableOf, burst};

/// Prefix of the rules. It covers no resource of another row.
const PREFIX: &str = "/elsewhere";

pub(super) fn permissions() -> Table {
    let table = TableOf::new(async |x| x.atomix.permissions().await)
        .reset(async |permissions, x| {
            permissions.add_all(rules(x, Right::Read)).await?;
            permissions.remove(&client(x), &[Right::Write], PREFIX).await?;
            for id in tokens(permissions, x).await? {
                permissions.remove_token(id).await?;
            }
            Ok(())
        })
        .contents(async |permissions, x| {
            let mut rules = permissions.list().await?.rules;
            rules.retain(|rule| rule.client == client(x));
            Ok((rules, tokens(permissions, x).await?))
        })
        .order(async |permissions, _| {
            burst(&**permissions, async |permissions: &DistributedPermissions, n| {
                let add = permissions.add(&format!("user-{n}"), &[Right::Read], PREFIX);
                let (_, found) = tokio::try_join!(
                    add,
                    permissions.remove(&format!("user-{}", n - 1), &[Right::Read], PREFIX)
                )?;
                Ok(if found { n } else { 0 })
            })
            .await
        });
    rows!(table, |permissions, x| {
        DistributedPermissions {
            writes add: permissions.add(&client(x), &[Right::Write], PREFIX).await?;
            writes add_all: permissions.add_all(rules(x, Right::Write)).await?;
            writes remove: permissions.remove(&client(x), &[Right::Read], PREFIX).await?;
            writes add_token: permissions.add_token(&client(x), &new_token()).await?;
            calls remove_token: permissions.remove_token(permissions.add_token(&client(x), &new_token()).await?).await?;
            calls list: permissions.list().await?;
        }
    })
}

pub(super) fn cleared_permissions() -> Table {
    let table = TableOf::new(async |x| x.atomix.permissions().await)
        .alone()
        .reset(async |permissions, x| Ok(permissions.add_all(rules(x, Right::Read)).await?));
    rows!(table, |permissions, x| {
        DistributedPermissions {
            calls clear: permissions.clear().await?;
        }
    })
}

fn client(x: &Input) -> String {
    format!("user{}", x.path.replace('/', "-"))
}

/// Returns a rule for the row's client, and one that lets the suite do everything.
fn rules(x: &Input, right: Right) -> Vec<Rule> {
    vec![Rule::new(ANONYMOUS, Right::Manage, "/"), Rule::new(&client(x), right, PREFIX)]
}

async fn tokens(permissions: &DistributedPermissions, x: &Input) -> Step<Vec<u64>> {
    let tokens = permissions.list().await?.tokens.into_iter();
    Ok(tokens.filter(|token| token.client == client(x)).map(|token| token.id).collect())
}

fn new_token() -> AccessToken {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    AccessToken::new(&format!("{:032}", COUNT.fetch_add(1, Ordering::Relaxed)))
}
