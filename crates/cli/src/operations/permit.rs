//! `atomix permit`, which manages ACL rules and access tokens.

use atomix::permissions::{ANONYMOUS, Listing, PATH, Rule};
use atomix::resource::CallError;
use atomix::{Atomix, DistributedPermissions, Right, SessionEnd, new_token};
use serde_json::{Value, json};

use crate::args::{Cluster, ClusterQuery, LockoutGuard, Permit, PermitToken, Rules, rights};
use crate::client::session;
use crate::exit::{Exit, Failure, Result, bail, ensure, note, print_report, try_write};
use crate::output::table::Table;

pub(crate) async fn run(args: Permit) -> Result {
    match args {
        Permit::Add { rules, and } => {
            let mut added = rules.each();
            for [client, written, prefix] in and.as_chunks().0 {
                let rights = rights(written)
                    .map_err(|why| Failure::new(Exit::Usage, format!("--and {client} {written}: {why}")))?;
                added.extend(rights.iter().map(|right| Rule::new(client, *right, prefix)));
            }
            added.iter().try_for_each(check_prefix)?;
            with(&rules.guarded.cluster, async |atomix, all| add(atomix, &all, &rules, added).await).await
        }
        Permit::Remove(rules) => {
            with(&rules.guarded.cluster, async |_, all| remove(&all, &rules).await).await
        }
        Permit::List(ClusterQuery { cluster, json }) => {
            // Don't open the resource unless it exists. Opening would create it, and older versions can't
            // read a log that contains it.
            let listing = session::with(&cluster, async |atomix| match atomix.exists(PATH).await? {
                Some(_) => Ok(atomix.permissions().await?.list().await?),
                None => Ok(Listing::default()),
            });
            let listing = listing.await?;
            print_report(json, as_json(&listing), as_text(&listing));
            Ok(())
        }
        Permit::Clear(cluster) => {
            with(&cluster, async |_, all| Ok(all.clear().await?)).await?;
            note("there are no rules now, so every client has full access");
            Ok(())
        }
        Permit::Token(PermitToken::Add { client, cluster }) => {
            let token = new_token()?;
            let id = with(&cluster, async |_, all| Ok(all.add_token(&client, &token).await?)).await?;
            note(&format!(
                "token {id} belongs to {client}; save its secret now, because it can't be shown again"
            ));
            if !try_write(format!("{}\n", token.expose()).as_bytes())? {
                bail!(
                    OutcomeUnknown,
                    "token {id} was added, but its secret couldn't be printed because standard output is \
                     closed: remove it with `atomix permit token remove {id}`, and add another one"
                );
            }
            Ok(())
        }
        Permit::Token(PermitToken::Remove { id, guarded }) => {
            with(&guarded.cluster, async |_, all| {
                guarded.check(all.list().await?, |after| after.tokens.retain(|token| token.id != id))?;
                let missing = format!("there is no token {id}; see `atomix permit list`");
                ensure(all.remove_token(id).await?, missing)
            })
            .await
        }
    }
}

/// Rejects a prefix with stray characters before connecting, and says what is wrong with it.
fn check_prefix(rule: &Rule) -> Result {
    let Some(problem) = rule.stray_characters() else { return Ok(()) };
    bail!(Usage, "the prefix {:?} {problem}: remove that and try again; nothing was changed", rule.prefix)
}

async fn with<T>(
    cluster: &Cluster,
    command: impl AsyncFnOnce(&Atomix, DistributedPermissions) -> Result<T>,
) -> Result<T> {
    session::with(cluster, async |atomix| command(atomix, atomix.permissions().await?).await).await
}

async fn add(atomix: &Atomix, all: &DistributedPermissions, rules: &Rules, added: Vec<Rule>) -> Result {
    let before = all.list().await?;
    let is_first = before.rules.is_empty();
    rules.guarded.check(before, |after| after.rules.extend(added.clone()))?;
    match all.add_all(added).await {
        // Adding the first rule enables access control, which can end this client's own session. Such a
        // denial proves that the cluster now has a rule, so treat it as success.
        Err(CallError::Resource(error))
            if is_first && error.is_unknown() && atomix.session_end() == Some(SessionEnd::Denied) => {}
        added => _ = added?,
    }
    if is_first {
        note(
            "this is the first rule: from now on, the cluster rejects any request that isn't allowed by \
             a rule",
        );
        if all.list().await.is_err() {
            let advice = format!("continue with the certificate or a token of {}", rules.client);
            note(&format!("the new rule ended this client's session: {advice}"));
        }
    }
    Ok(())
}

async fn remove(all: &DistributedPermissions, rules: &Rules) -> Result {
    let (Rules { client, rights, prefix, guarded }, removed) = (rules, rules.each());
    guarded.check(all.list().await?, |after| after.rules.retain(|rule| !removed.contains(rule)))?;
    let missing = format!("{client} has no such permission at exactly {prefix}; see `atomix permit list`");
    ensure(all.remove(client, rights, prefix).await?, missing)
}

impl Rules {
    fn each(&self) -> Vec<Rule> {
        self.rights.iter().map(|right| Rule::new(&self.client, *right, &self.prefix)).collect()
    }
}

impl LockoutGuard {
    /// Rejects a change that would lock out every client with the `manage` permission at `/`. The check is
    /// skipped with `--force`. It is also skipped with TLS, because the CA can issue a certificate for any
    /// client name.
    fn check(&self, mut listing: Listing, change: impl FnOnce(&mut Listing)) -> Result {
        let was_locked = locked_out(&listing).is_some();
        change(&mut listing);
        match locked_out(&listing) {
            Some(manager) if !was_locked && !self.force && self.cluster.identity.tls(false)?.is_none() => {
                bail!(
                    "nobody would be able to change the rules afterward, because no client with the `manage` \
                 permission would have a token. Check the client's name, and run `atomix permit token \
                 add {manager}` first. Use --force only if that client can log in with a TLS \
                 certificate; nothing was changed"
                )
            }
            _ => Ok(()),
        }
    }
}

/// Checks whether all clients with the `manage` permission at `/` are locked out, and if so returns the name
/// of one of them. A client is locked out if it has no token and isn't `anonymous`. Returns `None` if no
/// client has that permission, because the cluster itself rejects such a set of rules.
fn locked_out(Listing { rules, tokens }: &Listing) -> Option<&str> {
    let manages = |rule: &&Rule| rule.right == Right::Manage && rule.prefix == "/";
    let managers = || rules.iter().filter(manages).map(|rule| &*rule.client);
    let can_enter = |client| client == ANONYMOUS || tokens.iter().any(|token| token.client == client);
    managers().next().filter(|_| !managers().any(can_enter))
}

fn as_json(Listing { rules, tokens }: &Listing) -> Value {
    let rule =
        |rule: &Rule| json!({ "client": rule.client, "right": rule.right.name(), "prefix": rule.prefix });
    json!({ "rules": Value::from_iter(rules.iter().map(rule)), "tokens": tokens })
}

fn as_text(listing: &Listing) -> String {
    let mut rules = Table::new(["client", "rights", "prefix"]);
    let mut tokens = Table::new(["token", "client"]);
    for same in listing.rules.chunk_by(|a, b| a.client == b.client && a.prefix == b.prefix) {
        let rights = Vec::from_iter(same.iter().map(|rule| rule.right.name())).join(",");
        rules.row([&same[0].client, &rights, &same[0].prefix]);
    }
    for token in &listing.tokens {
        tokens.mixed_row(&[&token.id, &token.client]);
    }
    let none = "no rules: every client may do everything\n";
    let rules = if listing.rules.is_empty() { none.into() } else { rules.to_string() };
    if listing.tokens.is_empty() { rules } else { format!("{rules}\n{tokens}") }
}
