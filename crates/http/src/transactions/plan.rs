//! Parses a transaction's JSON into its parts.
//!
//! Unknown and duplicate fields are always rejected, because silently ignoring a condition would let the
//! writes happen without it.

use std::collections::BTreeSet;
use std::fmt;

use atomix::json::repeated_key;
use atomix::resource::encoding::Any;
use atomix::resource::full_path;
use atomix::transaction::{MOST_PARTS, Part};

use super::conditions::{CONDITIONS, Condition};
use super::effects::{EFFECTS, Effect};
use super::fields::{Fields, Parsed, excerpt, object, unknown};
use super::handles::Kind;
use super::reads::{READS, Read};

const IF: &str = "if";
const READ: &str = "read";
const THEN: &str = "then";

/// An operation that a part can name in its `op` field.
pub(super) struct Operation<T> {
    name: &'static str,
    kind: Kind,
    /// The operation's fields, other than `op` and `path`.
    fields: &'static [&'static str],
    parse: fn(&Fields<'_>) -> Parsed<T>,
}

/// Creates an entry for a table of operations.
pub(super) const fn op<T>(
    name: &'static str,
    kind: Kind,
    fields: &'static [&'static str],
    parse: fn(&Fields<'_>) -> Parsed<T>,
) -> Operation<T> {
    Operation { name, kind, fields, parse }
}

/// A part's position in the JSON, and the resource that it uses.
#[derive(Debug)]
pub struct Place {
    /// The part's list and index, such as `if[1]`.
    pub name: String,
    operation: &'static str,
    pub(super) kind: Kind,
    /// The path of the resource.
    pub path: String,
}

impl Place {
    pub(crate) fn completes_task(&self) -> bool {
        matches!(self.kind, Kind::TakenTasks)
    }

    /// Returns whether the part requires that the caller still holds a task.
    pub(crate) fn needs_task(&self) -> bool {
        self.completes_task() || self.operation == "tasks step"
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} {})", self.name, self.operation, excerpt(&self.path))
    }
}

/// A parsed transaction.
pub struct Plan {
    pub(super) conditions: Vec<(Place, Condition)>,
    pub(super) reads: Vec<(Place, Read)>,
    pub(super) effects: Vec<(Place, Effect)>,
}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.places()).finish()
    }
}

impl Plan {
    /// Parses a transaction.
    ///
    /// # Errors
    /// Returns a message that identifies the invalid part and says how to fix it.
    pub fn parse(json: &Any) -> Result<Self, String> {
        let lists = object(json).filter(|lists| !lists.is_empty()).ok_or(
            "a transaction must be an object containing at least one of the lists \"if\", \"read\" and \
             \"then\"; see `atomix txn --help`",
        )?;
        for (position, (name, _)) in lists.iter().enumerate() {
            if ![IF, READ, THEN].contains(name) {
                return Err(format!("the transaction has {}", unknown("list", name, &[IF, READ, THEN])));
            }
            if lists[..position].iter().any(|(earlier, _)| earlier == name) {
                return Err(format!("\"{name}\" appears twice in the transaction: merge the two lists"));
            }
        }
        let plan = Plan {
            conditions: parse_list(&lists, IF, CONDITIONS)?,
            reads: parse_list(&lists, READ, READS)?,
            effects: parse_list(&lists, THEN, EFFECTS)?,
        };
        refuse_repeated_tasks(&plan.effects)?;
        Ok(plan)
    }

    /// Checks that the transaction doesn't have too many parts.
    ///
    /// # Errors
    /// Returns a message that identifies the first part over the limit.
    pub fn check_length(&self) -> Result<(), String> {
        match self.places().nth(MOST_PARTS) {
            Some(place) => Err(format!(
                "{place}: not done: the transaction exceeds the limit of {MOST_PARTS} parts; \
                    split it into smaller transactions"
            )),
            None => Ok(()),
        }
    }

    /// Returns the position of the first operation in the `then` list, or `None` if the transaction doesn't
    /// write.
    #[must_use]
    pub fn first_effect(&self) -> Option<&Place> {
        self.effects.first().map(|(place, _)| place)
    }

    /// Returns the position and resource of every operation in the `if`, `read` and `then` lists, in that
    /// order.
    pub fn places(&self) -> impl Iterator<Item = &Place> {
        let conditions = self.conditions.iter().map(|(place, _)| place);
        let reads = self.reads.iter().map(|(place, _)| place);
        conditions.chain(reads).chain(self.effects.iter().map(|(place, _)| place))
    }

    /// Finds the operation in the JSON that corresponds to the part number in a transaction error.
    ///
    /// Each additional page of a long read is numbered after all other parts, so those are matched by path.
    #[must_use]
    pub fn place_of(&self, part: &Part) -> Option<&Place> {
        let has_page = |(place, read): &&(Place, Read)| read.has_pages() && part.path() == Some(&place.path);
        let of_page = || self.reads.iter().find(has_page).map(|(place, _)| place);
        self.places().nth(part.number() - 1).or_else(of_page)
    }
}

/// Rejects a transaction that completes the same task twice. The queue would otherwise report the second
/// completion as a lost task.
fn refuse_repeated_tasks(effects: &[(Place, Effect)]) -> Parsed<()> {
    let mut completed = BTreeSet::new();
    for (place, effect) in effects {
        if let Effect::TaskDone(token, _) = effect
            && !completed.insert((&place.path, token))
        {
            return Err(format!(
                "{place}: this task is already completed by an earlier part of the transaction; remove one \
                 of the two parts"
            ));
        }
    }
    Ok(())
}

fn parse_list<T>(lists: &[(&str, &Any)], list: &str, table: &[Operation<T>]) -> Parsed<Vec<(Place, T)>> {
    let parts = match lists.iter().find(|(name, _)| *name == list) {
        None => return Ok(Vec::new()),
        Some((_, Any::List(parts))) => parts,
        Some(_) => return Err(format!("\"{list}\" is not a list: enclose its parts in square brackets")),
    };
    let parse = |(position, part)| {
        let name = format!("{list}[{position}]");
        parse_part(&name, part, table).map_err(|problem| format!("{name}: {problem}"))
    };
    parts.iter().enumerate().map(parse).collect()
}

fn parse_part<T>(name: &str, part: &Any, table: &[Operation<T>]) -> Parsed<(Place, T)> {
    let example = "for example {\"op\": \"map get\", \"path\": \"/users\", \"key\": \"ada\"}";
    let fields = Fields(object(part).ok_or(format!("each part must be an object, {example}"))?);
    if let Some(key) = repeated_key(part) {
        return Err(format!("the key \"{}\" appears twice: remove one", excerpt(key)));
    }
    if !fields.has("op") {
        return Err(format!("the field \"op\" is missing: specify an operation, {example}"));
    }
    let operation = find(fields.text("op")?, table)?;
    let known = [&["op", "path"], operation.fields].concat();
    if let Some((field, _)) = fields.0.iter().find(|(field, _)| !known.contains(field)) {
        return Err(format!("\"{}\" has {}", operation.name, unknown("field", field, &known)));
    }
    let path = full_path(fields.text("path")?).into();
    let place = Place { name: name.into(), operation: operation.name, kind: operation.kind, path };
    Ok((place, (operation.parse)(&fields)?))
}

fn find<'a, T>(name: &str, table: &'a [Operation<T>]) -> Parsed<&'a Operation<T>> {
    if let Some(operation) = table.iter().find(|operation| operation.name == name) {
        return Ok(operation);
    }
    let lists = [(IF, names(CONDITIONS)), (READ, names(READS)), (THEN, names(EFFECTS))];
    if let Some((list, _)) = lists.iter().find(|(_, names)| names.contains(&name)) {
        return Err(format!(
            "\"{name}\" belongs in the \"{list}\" list: move it there, or see `atomix txn --help`"
        ));
    }
    let mut known = names(table);
    let is_of_same_kind = |known: &&str| known.split(' ').next() == name.split(' ').next();
    if known.iter().any(is_of_same_kind) {
        known.retain(is_of_same_kind);
    }
    Err(format!("this list has {}", unknown("operation", name, &known)))
}

fn names<T>(table: &[Operation<T>]) -> Vec<&'static str> {
    table.iter().map(|operation| operation.name).collect()
}

/// An operation's name and its fields other than `op` and `path`, for generating the OpenAPI schema.
pub(crate) struct Form {
    pub(crate) name: &'static str,
    pub(crate) fields: &'static [&'static str],
}

/// Returns the name of each list, along with the operations that it allows.
pub(crate) fn forms() -> [(&'static str, Vec<Form>); 3] {
    fn of<T>(table: &[Operation<T>]) -> Vec<Form> {
        table.iter().map(|operation| Form { name: operation.name, fields: operation.fields }).collect()
    }
    [(IF, of(CONDITIONS)), (READ, of(READS)), (THEN, of(EFFECTS))]
}

/// Returns the names of all operations.
#[must_use]
pub fn operation_names() -> Vec<&'static str> {
    [names(CONDITIONS), names(READS), names(EFFECTS)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn refused(text: &str, words: &str) {
        let Err(failure) = Plan::parse(&serde_json::from_str(text).unwrap()) else {
            panic!("{text} is accepted")
        };
        assert!(failure.contains(words), "{text}: {failure}");
    }

    #[test]
    fn no_list_is_ignored() {
        for (text, words) in [
            ("[]", "must be an object"),
            ("{}", "must be an object"),
            (r#"{"If": []}"#, r#"no list "If": did you mean "if"?"#),
            (r#"{"else": []}"#, r#"choose from "if", "read", "then""#),
            (r#"{"if": [], "then": [], "if": []}"#, r#""if" appears twice"#),
            (r#"{"if": null}"#, "not a list"),
            (r#"{"if": {"op": "value absent", "path": "/v"}}"#, "not a list"),
        ] {
            refused(text, words);
        }
    }

    #[test]
    fn a_wrong_condition_is_named() {
        for (part, words) in [
            ("null", "each part must be an object"),
            (r#"{"path": "/m"}"#, r#"the field "op" is missing"#),
            (
                r#"{"op": "map absnet"}"#,
                r#"this list has no operation "map absnet": did you mean "map absent"?"#,
            ),
            (r#"{"op": "map put"}"#, r#""map put" belongs in the "then" list"#),
            (
                r#"{"op": "map absent", "path": "/m", "kye": 1}"#,
                r#""map absent" has no field "kye": did you"#,
            ),
            (r#"{"op": "map present", "path": "/m", "key": 1, "value": 2}"#, r#""map present" has no field"#),
            (r#"{"op": "map absent", "path": "/m", "key": 1, "key": 2}"#, r#"the key "key" appears twice"#),
            (r#"{"op": "map absent", "path": "/m"}"#, r#"the field "key" is missing"#),
            (r#"{"op": "value absent", "path": 5}"#, r#""path" is 5: write text"#),
            (
                r#"{"op": "value version", "path": "/v", "version": null}"#,
                r#""version" is null: write a whole"#,
            ),
            (r#"{"op": "value version", "path": "/v", "version": 0}"#, "0 is not a valid version"),
            (r#"{"op": "lock held", "path": "/l", "token": ""}"#, r#""token" is "": write a whole"#),
            (r#"{"op": "long equals", "path": "/n", "value": 1.5}"#, r#""value" is 1.5: write a whole"#),
            (r#"{"op": "long equals", "path": "/n", "value": 9223372036854775808}"#, r#""value" is 922"#),
        ] {
            let text = format!(r#"{{"if": [{{"op": "value absent", "path": "/v"}}, {part}]}}"#);
            refused(&text, &format!("if[1]: {words}"));
        }
    }

    #[test]
    fn a_wrong_option_of_an_effect_is_named() {
        for (fields, words) in [
            (r#""op": "value set", "value": 1, "ttl": 5"#, "needs a unit"),
            (r#""op": "set add", "value": 1, "ttl": "0h0ms""#, r#""ttl" can't be zero"#),
            (r#""op": "set add", "value": 1, "renew": true"#, r#"together with "ttl""#),
            (r#""op": "tasks submit", "value": 1, "priority": 128"#, "from -128 to 127"),
            (r#""op": "tasks submit", "value": 1, "key": """#, "it is empty"),
            (r#""op": "tasks cancel", "id": 1, "key": "k""#, r#"either "id" or "key""#),
        ] {
            refused(&format!(r#"{{"then": [{{"path": "/p", {fields}}}]}}"#), words);
        }
    }
}
