//! Finds breaking changes between a released JSON schema and a newer one, by comparing the values that they
//! allow.

use std::collections::BTreeSet;
use std::ptr;

use serde_json::Value;

use super::openapi::{entries, items};

/// Keywords that only explain a schema, or that the comparison has resolved into [`Variant`]s.
const IGNORED: [&str; 6] = ["description", "title", "example", "examples", "deprecated", "type"];
const LOWER_BOUNDS: [&str; 4] = ["minimum", "minLength", "minItems", "minProperties"];
const UPPER_BOUNDS: [&str; 4] = ["maximum", "maxLength", "maxItems", "maxProperties"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// The later schema must accept all that a released caller sends.
    Request,
    /// The later schema must have all that a released caller reads, in a form that the caller knows.
    Response,
}

/// A schema without references and alternatives.
#[derive(Clone, Copy)]
struct Variant<'a> {
    /// `None` if it allows any type.
    kind: Option<&'a str>,
    schema: &'a Value,
}

/// The schemas of two documents.
pub(super) struct Schemas<'a> {
    released: &'a Value,
    present: &'a Value,
    /// The pairs whose comparison is in progress. A recursive schema leads back to one of them.
    open: Vec<(&'a Value, &'a Value)>,
}

impl<'a> Schemas<'a> {
    pub(super) fn new(released: &'a Value, present: &'a Value) -> Self {
        Schemas { released, present, open: Vec::new() }
    }

    /// Describes each change that may break a caller. An absent schema allows any value.
    pub(super) fn breaks(&mut self, old: &'a Value, new: &'a Value, direction: Direction) -> Vec<String> {
        let (old, new) = match (variants(self.released, old), variants(self.present, new)) {
            (Ok(old), Ok(new)) => (old, new),
            (Err(reference), _) | (_, Err(reference)) => return vec![format!("{reference} leads nowhere")],
        };
        let mut breaks = Vec::new();
        let mut is_known = vec![false; new.len()];
        for old in &old {
            let mut closest: Option<Vec<String>> = None;
            for (new, is_known) in new.iter().zip(&mut is_known) {
                let wider = if direction == Direction::Request { new } else { old };
                if old.kind == new.kind || wider.kind.is_none() {
                    let found = self.variant_breaks(old.schema, new.schema, direction);
                    *is_known |= found.is_empty();
                    closest = closest.into_iter().chain([found]).min_by_key(Vec::len);
                }
            }
            breaks.extend(
                closest.unwrap_or_else(|| vec![format!("the type {} is gone", old.kind.unwrap_or("any"))]),
            );
        }
        if direction == Direction::Response && breaks.is_empty() {
            let unknown = new.iter().zip(is_known).filter(|(_, is_known)| !is_known);
            breaks
                .extend(unknown.map(|(new, _)| format!("it can be {} now", new.kind.unwrap_or("anything"))));
        }
        breaks
    }

    fn variant_breaks(&mut self, old: &'a Value, new: &'a Value, direction: Direction) -> Vec<String> {
        if self.open.iter().any(|open| ptr::eq(open.0, old) && ptr::eq(open.1, new)) {
            return Vec::new();
        }
        self.open.push((old, new));
        let keywords =
            BTreeSet::from_iter(entries(old).chain(entries(new)).map(|(keyword, _)| keyword.as_str()));
        let mut breaks = Vec::new();
        for keyword in keywords.into_iter().filter(|keyword| !IGNORED.contains(keyword)) {
            breaks.extend(self.keyword_breaks(keyword, &old[keyword], &new[keyword], direction));
        }
        self.open.pop();
        breaks
    }

    /// Compares the values of one keyword. One of them may be absent.
    fn keyword_breaks(
        &mut self,
        keyword: &str,
        old: &'a Value,
        new: &'a Value,
        direction: Direction,
    ) -> Vec<String> {
        let within = |place: &str, breaks: Vec<String>| {
            Vec::from_iter(breaks.iter().map(|what| format!("{place}: {what}")))
        };
        let missing = |all: &'a Value, some: &'a Value| {
            items(all).filter(move |item| !items(some).any(|kept| kept == *item))
        };
        let name = |field: &'a Value| field.as_str().unwrap_or_default();
        let is_request = direction == Direction::Request;
        match keyword {
            "properties" => entries(old)
                .flat_map(|(field, old)| match new.get(field) {
                    Some(new) => within(field, self.breaks(old, new, direction)),
                    None => vec![format!("the field {field} is gone")],
                })
                .collect(),
            "required" if is_request => {
                missing(new, old).map(|field| format!("the field {} is required now", name(field))).collect()
            }
            "required" => {
                missing(old, new).map(|field| format!("the field {} is optional now", name(field))).collect()
            }
            "enum" if old.is_array() && new.is_array() => {
                missing(old, new).map(|value| format!("the value {value} is gone")).collect()
            }
            "additionalProperties" if *new == false && *old != false && (is_request || old.is_object()) => {
                vec!["it has no further fields any more".into()]
            }
            "additionalProperties" if *old == false || *new == false => Vec::new(),
            "additionalProperties" | "items" | "propertyNames" => {
                within(keyword, self.breaks(old, new, direction))
            }
            _ if is_compatible(keyword, old, new, direction) => Vec::new(),
            _ => vec![format!("{keyword} was {old}, and is {new}")],
        }
    }
}

/// Compares a keyword that restricts a value. One that this function does not know must stay as it is.
fn is_compatible(keyword: &str, old: &Value, new: &Value, direction: Direction) -> bool {
    let (wide, narrow) = if direction == Direction::Request { (new, old) } else { (old, new) };
    match (wide.as_f64(), narrow.as_f64()) {
        (Some(wide), Some(narrow)) if LOWER_BOUNDS.contains(&keyword) => wide <= narrow,
        (Some(wide), Some(narrow)) if UPPER_BOUNDS.contains(&keyword) => wide >= narrow,
        _ => wide.is_null() || wide == narrow,
    }
}

/// Returns the variants of a schema, or a reference that the document lacks.
fn variants<'a>(document: &'a Value, schema: &'a Value) -> Result<Vec<Variant<'a>>, &'a str> {
    if let Some(reference) = schema["$ref"].as_str() {
        return variants(document, document.pointer(reference.trim_start_matches('#')).ok_or(reference)?);
    }
    let alternatives = Vec::from_iter(items(&schema["oneOf"]).chain(items(&schema["anyOf"])));
    if !alternatives.is_empty() {
        let resolved = alternatives.into_iter().map(|alternative| variants(document, alternative));
        return Ok(resolved.collect::<Result<Vec<_>, _>>()?.concat());
    }
    // No other keyword concerns `null`.
    let variant = |kind: &'a Value| Variant {
        kind: kind.as_str(),
        schema: if kind == "null" { &Value::Null } else { schema },
    };
    Ok(match &schema["type"] {
        Value::Array(kinds) => kinds.iter().map(variant).collect(),
        kind => vec![variant(kind)],
    })
}
