//! The built-in resource that stores the cluster's ACL rules and access tokens (A1).

use std::collections::BTreeMap;

use atomix_protocol::Index;
use atomix_protocol::access::{ANONYMOUS, AccessToken, Right};
use serde::{Deserialize, Serialize};

use crate::state::audit_log::{DONE, UNCHANGED, record};
use crate::state::context::{CommandContext, Context, QueryContext};
use crate::state::hooks::Hooks;
use crate::state::operation::{Answer, Apply};
use crate::state::resource::{BadConfiguration, Deletion, NoEvent, Resource};
use crate::state::size::StateSize;
use crate::wire::path::{is_below, is_valid_path};
use crate::wire::permissions::{
    Add, AddToken, Clear, List, Listing, PermissionOperations, PermissionRefusal, Remove, RemoveToken, Rule,
    TokenInfo, hash,
};

/// The path of the resource that stores the cluster's ACL rules and access tokens. The servers don't look for
/// permissions at any other path.
pub const PATH: &str = "/.atomix/permissions";

/// The maximum number of rules, and separately of tokens. The limit ensures that a [`Listing`] fits in one
/// frame.
const MAX_ENTRIES: usize = 4_096;
/// The maximum length of a client name, in bytes.
const NAME_BYTES: usize = 128;
/// The approximate size of one rule or token in a snapshot, in bytes.
const ENTRY_BYTES: usize = 64;

/// The replicated state that stores a cluster's ACL rules and access tokens.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Permissions {
    /// Invariant: the rules are sorted and unique. Unless the list is empty, some rule gives `manage` at `/`.
    rules: Vec<Rule>,
    /// The access tokens, keyed by their hashes.
    tokens: BTreeMap<[u8; 32], TokenInfo>,
    /// The entry number of the last change, which serves as the version of the permissions.
    pub(crate) changed: Index,
}

impl Resource for Permissions {
    const KIND: &'static str = "std/permissions";
    const IS_REMOVED_UNUSED: bool = true;
    const RIGHT: Right = Right::Manage;
    const HOOKS: Hooks<Self> = Hooks { state_size: Some(Self::state_size), ..Hooks::NONE };
    type Operations = PermissionOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Self::default())
    }

    /// Rejects the deletion while there are any rules or tokens, even with `force`. Otherwise, a script that
    /// deletes all resources would open the cluster to every client.
    fn deletion_asked(&mut self, _: &mut Context<'_>, _force: bool) -> Deletion {
        if self.is_idle() { Deletion::Now } else { Deletion::InUse }
    }

    fn is_idle(&self) -> bool {
        self.rules.is_empty() && self.tokens.is_empty()
    }
}

/// The implementations of this resource type's hooks.
impl Permissions {
    fn state_size(&self) -> StateSize {
        let entries = self.rules.len() + self.tokens.len();
        StateSize::new(entries, entries * ENTRY_BYTES)
            .with_memory(entries * (ENTRY_BYTES + crate::state::memory::REQUEST))
    }
}

impl Permissions {
    pub(crate) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Returns the name of the client that an access token identifies, or `None` if the token is unknown.
    #[doc(hidden)]
    #[must_use]
    pub fn client_of(&self, token: &AccessToken) -> Option<&str> {
        self.tokens.get(&hash(token)).map(|token| token.client.as_str())
    }

    pub(crate) fn rules_of(&self, client: &str) -> &[Rule] {
        let from = &self.rules[self.rules.partition_point(|rule| rule.client.as_str() < client)..];
        &from[..from.partition_point(|rule| rule.client == client)]
    }

    /// Among the rules that give `client` the `needed` permission at `path`, returns the shortest prefix.
    /// Returns `None` if the client doesn't have that permission.
    pub(crate) fn prefix_for(&self, client: &str, needed: Right, path: &str) -> Option<&str> {
        let covers = |rule: &&Rule| rule.right.includes(needed) && is_below(path, &rule.prefix);
        self.rules_of(client).iter().find(covers).map(|rule| rule.prefix.as_str())
    }

    /// Returns whether any client has permission to read `path` but not to write it.
    pub(crate) fn has_reader_of(&self, path: &str) -> bool {
        let mut covering = self.rules.iter().filter(|rule| is_below(path, &rule.prefix));
        covering.any(|rule| self.prefix_for(&rule.client, Right::Write, path).is_none())
    }

    fn add(&mut self, index: Index, mut rules: Vec<Rule>) -> Result<bool, PermissionRefusal> {
        for Rule { client, prefix, .. } in &rules {
            check_name(client)?;
            if prefix.contains('*') || !(prefix == "/" || is_valid_path(prefix)) {
                return Err(PermissionRefusal::BadPrefix);
            }
        }
        rules.extend_from_slice(&self.rules);
        rules.sort();
        rules.dedup();
        self.replace(index, rules)
    }

    fn add_token(&mut self, index: Index, client: &str, hash: [u8; 32]) -> Result<u64, PermissionRefusal> {
        check_name(client)?;
        let belongs_to_another = self.tokens.get(&hash).is_some_and(|known| known.client != client);
        if client == ANONYMOUS || belongs_to_another {
            return Err(PermissionRefusal::BadToken);
        }
        if self.tokens.len() >= MAX_ENTRIES && !self.tokens.contains_key(&hash) {
            return Err(PermissionRefusal::TooMany);
        }
        self.changed = index;
        Ok(self.tokens.entry(hash).or_insert(TokenInfo { id: index.0, client: client.into() }).id)
    }

    /// Replaces the rules with `rules`, which must be sorted and unique. Returns whether anything changed.
    fn replace(&mut self, index: Index, rules: Vec<Rule>) -> Result<bool, PermissionRefusal> {
        if rules == self.rules {
            return Ok(false);
        }
        if !rules.iter().any(|rule| rule.right == Right::Manage && rule.prefix == "/") {
            return Err(PermissionRefusal::NoManager);
        }
        if rules.len() > MAX_ENTRIES {
            return Err(PermissionRefusal::TooMany);
        }
        self.rules = rules;
        self.changed = index;
        Ok(true)
    }
}

fn check_name(name: &str) -> Result<(), PermissionRefusal> {
    let is_valid = name.len() <= NAME_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c));
    if is_valid { Ok(()) } else { Err(PermissionRefusal::BadName) }
}

/// Writes an audit log record for a command. An `Ok` outcome says whether the command changed anything.
fn audit(
    cx: &mut CommandContext<'_>,
    act: &'static str,
    object: String,
    outcome: Result<bool, PermissionRefusal>,
) {
    let result = match outcome {
        Ok(has_changed) => if has_changed { DONE } else { UNCHANGED }.into(),
        Err(refusal) => format!("refused: {refusal}"),
    };
    cx.context.entry.intervene(record(cx.caller.session, act, object, result));
}

fn describe(rules: &[Rule]) -> String {
    let rules = rules.iter().map(|Rule { client, prefix, right }| format!("{client} {right} {prefix}"));
    Vec::from_iter(rules).join(", ")
}

impl Apply<Add> for Permissions {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Add { rules }: Add) -> Result<bool, PermissionRefusal> {
        let object = describe(&rules);
        let outcome = self.add(cx.index(), rules);
        audit(cx, "permit-add", object, outcome);
        outcome
    }
}

impl Apply<Remove> for Permissions {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Remove { mut rules }: Remove,
    ) -> Result<bool, PermissionRefusal> {
        rules.sort();
        let kept = self.rules.iter().filter(|rule| rules.binary_search(rule).is_err()).cloned().collect();
        let outcome = self.replace(cx.index(), kept);
        audit(cx, "permit-remove", describe(&rules), outcome);
        outcome
    }
}

impl Apply<Clear> for Permissions {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Clear) {
        audit(cx, "permit-clear", describe(&self.rules), Ok(self.has_rules()));
        self.rules = Vec::new();
        self.changed = cx.index();
    }
}

impl Apply<AddToken> for Permissions {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        AddToken { client, hash }: AddToken,
    ) -> Result<u64, PermissionRefusal> {
        let outcome = self.add_token(cx.index(), &client, hash);
        let id = outcome.map(|id| format!(" {id}")).unwrap_or_default();
        let is_new = outcome.map(|id| id == cx.index().0);
        audit(cx, "permit-token-add", format!("token{id} of {client}"), is_new);
        outcome
    }
}

impl Apply<RemoveToken> for Permissions {
    fn apply(&mut self, cx: &mut CommandContext<'_>, RemoveToken { id }: RemoveToken) -> bool {
        let removed = self.tokens.extract_if(.., |_, token| token.id == id).last();
        self.changed = cx.index();
        let owner = removed.as_ref().map(|(_, token)| format!(" of {}", token.client)).unwrap_or_default();
        audit(cx, "permit-token-remove", format!("token {id}{owner}"), Ok(removed.is_some()));
        removed.is_some()
    }
}

impl Answer<List> for Permissions {
    fn answer(&self, _: &QueryContext, _: List) -> Listing {
        let mut tokens: Vec<_> = self.tokens.values().cloned().collect();
        tokens.sort_by_key(|token| token.id);
        Listing { rules: self.rules.clone(), tokens }
    }
}
