//! Converts a value that was edited as JSON to the types of the value that it replaces.
//!
//! JSON has fewer types than a stored value. For example, bytes and a list of numbers look the same, and so
//! do the map keys `7` and `"7"`. Without this step, reading a value and writing it back could change it.
//!
//! Nothing says which stored element an edited list element came from, because the user may also have added,
//! removed or reordered elements. It therefore takes the types of the stored elements that fit it best. If
//! those disagree about a type that JSON doesn't have, the edit is rejected.

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, HashSet};

use atomix::json::is_lossy;
use atomix::resource::encoding::Any;
use atomix::resource::text::brief;
use atomix::{Version, Versioned};

use crate::json::edits::field_name;
use crate::problem::{Code, Problem, Result};
use crate::request::Condition;

/// The maximum number of differently typed elements that an edited element is compared with.
const MAX_SHAPES: usize = 64;
/// The length of the longest list that may be a tuple.
const MAX_TUPLE: usize = 16;
/// An edit is rejected if converting it takes more than `BASE_WORK` plus `WORK_FACTOR` times the weight of
/// both values. Without a limit, the comparisons could take quadratic or even exponential time.
const BASE_WORK: usize = 200_000;
const WORK_FACTOR: usize = 32;

/// Returns the value to write in place of `stored`.
///
/// If the write's condition is going to fail, `edited` is returned as is, so that the caller learns about the
/// conflict instead of about the types of a value that it never saw.
pub(super) fn replacing(stored: Option<Versioned<Any>>, edited: &Any, condition: Condition) -> Result<Any> {
    let holds = |version: Version| match condition {
        Condition::None | Condition::Present => true,
        Condition::Absent => false,
        Condition::Version(expected) => version.index() == expected,
    };
    match stored.filter(|stored| holds(stored.version)) {
        Some(stored) => convert(edited, &stored.value),
        None => Ok(edited.clone()),
    }
}

/// Converts a whole value within a budget.
fn convert(new: &Any, old: &Any) -> Result<Any> {
    let budget = Budget(Cell::new(Some(BASE_WORK + WORK_FACTOR * (weight(new) + weight(old)))));
    let converted = conform(new, old, "the value", &mut 0, &budget);
    // A comparison that ran out of budget looks like a mismatch to its caller, so the result may be wrong.
    budget.spend(&[]).and(converted)
}

/// The work that a conversion may still do, or `None` once it has done too much.
struct Budget(Cell<Option<usize>>);

impl Budget {
    fn spend(&self, values: &[&Any]) -> Result<()> {
        let cost = || values.iter().copied().map(weight).sum();
        self.0.set(self.0.get().and_then(|left| left.checked_sub(cost())));
        let detail = "nothing was written because the edit is too complex to match with the stored types: \
            change fewer elements at a time";
        self.0.get().map(drop).ok_or_else(|| Problem::new(Code::Refused, detail))
    }
}

/// Estimates the work of visiting every part of a value once.
fn weight(value: &Any) -> usize {
    1 + match value {
        Any::List(elements) => elements.iter().map(weight).sum(),
        Any::Map(entries) => entries.iter().map(|(key, value)| weight(key) + weight(value)).sum(),
        Any::Some(inner) => weight(inner),
        Any::Bytes(bytes) => bytes.len(),
        Any::Text(text) => text.len() / 16,
        _ => 0,
    }
}

/// Converts `new` to the types of `old`. `place` describes this part of the value in error messages.
///
/// `untyped` counts the parts of `new` for which `old` has no type, such as those that replace a `null`.
fn conform(new: &Any, old: &Any, place: &str, untyped: &mut usize, budget: &Budget) -> Result<Any> {
    budget.spend(&[new, old])?;
    let converted = match (new, old) {
        (Any::List(new), Any::List(old)) => return conform_list(new, old, place, untyped, budget),
        (Any::Map(new), Any::Map(old)) => return conform_map(new, old, untyped, budget),
        // Only a tag can produce such a value, so the caller chose its type.
        _ if is_lossy(new) => Some(new.clone()),
        _ if new.to_string() == old.to_string() => Some(old.clone()),
        // An optional value can be set or cleared.
        (_, Any::Null | Any::Some(_)) => Some(without_type(new, untyped)),
        (Any::Null, _)
        | (Any::Bool(_), Any::Bool(_))
        | (Any::Text(_), Any::Text(_))
        | (Any::Unsigned(_) | Any::Negative(_), Any::Unsigned(_) | Any::Negative(_)) => Some(new.clone()),
        (Any::Unsigned(_) | Any::Negative(_) | Any::F64(_), Any::F32(_)) => {
            new.to_string().parse().ok().filter(|number: &f32| number.is_finite()).map(Any::F32)
        }
        (Any::Unsigned(_) | Any::Negative(_) | Any::F64(_), Any::F64(_)) => {
            new.to_string().parse().ok().map(Any::F64)
        }
        (Any::List(numbers), Any::Bytes(_)) => {
            numbers.iter().map(byte).collect::<Option<Vec<u8>>>().map(|bytes| Any::Bytes(bytes.into()))
        }
        _ => None,
    };
    converted.ok_or_else(|| {
        let (expected, new) = (type_name(old), brief(new));
        Problem::new(
            Code::Refused,
            format!("nothing was written because {place} must be {expected}, not {new}"),
        )
    })
}

fn without_type(new: &Any, untyped: &mut usize) -> Any {
    *untyped += 1;
    new.clone()
}

/// Converts a list. An element that is unchanged or only moved keeps its stored form.
fn conform_list(new: &[Any], old: &[Any], place: &str, untyped: &mut usize, budget: &Budget) -> Result<Any> {
    let place = format!("an element of {place}");
    let [new_json, old_json] = [new, old].map(|list| Vec::from_iter(list.iter().map(Any::to_string)));
    let mut by_json = HashMap::<&str, Examples<'_>>::new();
    for (json, element) in old_json.iter().zip(old) {
        by_json.entry(json).or_default().add(element);
    }
    // If no element was added, removed or moved, the list may be a tuple, whose types depend on the position.
    let is_in_place = new.len() == old.len()
        && new_json.iter().zip(&old_json).all(|(new, old)| new == old || !by_json.contains_key(&**new));
    let examples = Examples::of(old);
    let elements = new.iter().zip(&new_json).enumerate().map(|(index, (element, json))| {
        if is_in_place {
            let mut missing = 0;
            let converted = conform(element, &old[index], &place, &mut missing, budget)?;
            if missing == 0 || !examples.is_lossy {
                *untyped += missing;
                return Ok(converted);
            }
        }
        by_json.get(&**json).unwrap_or(&examples).conform(element, &place, untyped, budget)
    });
    elements.collect::<Result<_>>().map(Any::List)
}

fn conform_map(new: &[(Any, Any)], old: &[(Any, Any)], untyped: &mut usize, budget: &Budget) -> Result<Any> {
    let by_name: HashMap<String, &(Any, Any)> =
        old.iter().map(|entry| (field_name(&entry.0), entry)).collect();
    // A struct's field names are always strings. If none of the stored keys is a string, the value must be a
    // map, so new entries must have the same types as the existing ones.
    let old_key = old.first().filter(|_| old.iter().all(|(key, _)| !matches!(key, Any::Text(_))));
    let values = Examples::of(old.iter().map(|(_, value)| value));
    let kept: HashSet<String> = new.iter().map(|(key, _)| field_name(key)).collect();
    let removed = old.iter().filter(|(key, _)| !kept.contains(&field_name(key)));
    let removed = Examples::of(removed.map(|(_, value)| value));
    let entries = new.iter().map(|(key, value)| {
        let name = field_name(key);
        let place = format!("the field `{}`", brief(&name));
        if let Some((key, old)) = by_name.get(&name) {
            return Ok((key.clone(), conform(value, old, &place, untyped, budget)?));
        }
        if let Some((old_key, _)) = old_key {
            let key = serde_json::from_str(&name).map_or_else(|_| key.clone(), |crate::json::Data(key)| key);
            return Ok((
                conform(&key, old_key, "a key", untyped, budget)?,
                values.conform(value, &place, untyped, budget)?,
            ));
        }
        // A new string key may be a renamed one, or belong to a map whose values all have the same type.
        // Otherwise, it is a new field, which can have any type.
        let similar = if values.shapes.len() == 1 { &values } else { &removed };
        let fits = |old: &&Any| conform(value, old, &place, &mut 0, budget).is_ok();
        *untyped += 1;
        if similar.is_lossy && similar.values.iter().any(fits) {
            return Ok((key.clone(), similar.conform(value, &place, untyped, budget)?));
        }
        Ok((key.clone(), value.clone()))
    });
    entries.collect::<Result<_>>().map(Any::Map)
}

/// The stored values that an edited value may have come from, with one example of each shape.
#[derive(Default)]
struct Examples<'a> {
    values: Vec<&'a Any>,
    shapes: HashSet<String>,
    is_lossy: bool,
}

impl<'a> Examples<'a> {
    fn of(values: impl IntoIterator<Item = &'a Any>) -> Self {
        let mut examples = Examples::default();
        values.into_iter().for_each(|value| examples.add(value));
        examples
    }

    fn add(&mut self, value: &'a Any) {
        self.is_lossy |= is_lossy(value);
        if self.shapes.insert(shape(value)) && self.values.len() < MAX_SHAPES {
            self.values.push(value);
        }
    }

    /// Converts `new` to the types of the examples that leave the fewest of its parts without a type.
    fn conform(&self, new: &Any, place: &str, untyped: &mut usize, budget: &Budget) -> Result<Any> {
        let (mut fitting, mut mismatch) = (Vec::new(), None);
        for old in &self.values {
            let mut missing = 0;
            match conform(new, old, place, &mut missing, budget) {
                Ok(converted) => fitting.push((missing, converted)),
                Err(problem) => mismatch = Some(problem),
            }
        }
        // On a tie, prefer the value as it was typed, so that `2` doesn't become `2.0` without need.
        fitting.sort_by_key(|(missing, converted)| (*missing, converted != new));
        let mut fitting = fitting.into_iter();
        let Some((fewest, best)) = fitting.next() else {
            return mismatch.map_or_else(|| Ok(without_type(new, untyped)), Err);
        };
        let disagrees = |(missing, other): (usize, Any)| {
            missing == fewest && (is_lossy(&best) || is_lossy(&other)) && shape(&other) != shape(&best)
        };
        if fitting.any(disagrees) || (self.is_lossy && self.shapes.len() > MAX_SHAPES) {
            let detail = format!(
                "nothing was written because {place}, {}, fits several of the stored types, such as bytes and \
                 a list of numbers: edit one element at a time without moving it",
                brief(new)
            );
            return Err(Problem::new(Code::Refused, detail));
        }
        *untyped += fewest;
        Ok(best)
    }
}

/// Describes the types in a value. Values with the same shape convert an edit in the same way.
fn shape(value: &Any) -> String {
    let join = |parts: BTreeSet<String>| Vec::from_iter(parts).join(",");
    match value {
        // A short list may be a tuple, so its order matters.
        Any::List(elements) if elements.len() <= MAX_TUPLE => {
            format!("({})", Vec::from_iter(elements.iter().map(shape)).join(","))
        }
        Any::List(elements) => format!("[{}]", join(elements.iter().map(shape).collect())),
        Any::Map(entries) => {
            let name = |key: &Any| if matches!(key, Any::Text(_)) { key.to_string() } else { shape(key) };
            let fields = entries.iter().map(|(key, value)| format!("{}:{}", name(key), shape(value)));
            format!("{{{}}}", join(fields.collect()))
        }
        // All of these are `null` in JSON.
        Any::Null | Any::Some(_) => format!("{value:?}"),
        Any::F32(number) if !number.is_finite() => format!("{value:?}"),
        Any::F64(number) if !number.is_finite() => format!("{value:?}"),
        _ => type_name(value).into(),
    }
}

fn byte(number: &Any) -> Option<u8> {
    match number {
        Any::Unsigned(number) => u8::try_from(*number).ok(),
        _ => None,
    }
}

fn type_name(value: &Any) -> &'static str {
    match value {
        Any::Bool(_) => "true or false",
        Any::Unsigned(_) | Any::Negative(_) => "an integer",
        Any::F32(_) => "a 32-bit float",
        Any::F64(_) => "a number",
        Any::Text(_) => "a string",
        Any::Bytes(_) => "a list of bytes from 0 to 255",
        Any::List(_) => "a list",
        _ => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> Any {
        serde_json::from_str(text).unwrap()
    }

    fn edit(old: &Any, text: &str) -> Result<Any> {
        convert(&json(text), old)
    }

    fn numbered(entries: &[(u128, f32)]) -> Any {
        Any::Map(entries.iter().map(|(key, value)| (Any::Unsigned(*key), Any::F32(*value))).collect())
    }

    #[test]
    fn saving_without_an_edit_changes_nothing() {
        let values = [
            Any::Bytes(vec![0xfc, 0].into()),
            Any::F32(0.1),
            Any::F64(f64::INFINITY),
            Any::Some(Box::new(Any::Null)),
            numbered(&[(7, 0.5)]),
            Any::Map(vec![(json("[1,\"a\"]"), Any::Null)]),
            Any::List(vec![Any::Null, Any::F64(f64::INFINITY), Any::Bytes(vec![1].into()), json("[1]")]),
        ];
        for value in values {
            let nested = Any::Map(vec![(Any::Text("field".into()), Any::List(vec![value.clone()]))]);
            for old in [value, nested] {
                assert_eq!(edit(&old, &old.to_string()).unwrap(), old);
            }
        }
    }

    #[test]
    fn an_edit_takes_the_stored_types() {
        let cases = [
            (Any::Bytes(vec![1].into()), "[2,255]", Any::Bytes(vec![2, 255].into())),
            (Any::F64(1.5), "2", Any::F64(2.0)),
            (numbered(&[(7, 0.5)]), r#"{"7":1,"8":0.1}"#, numbered(&[(7, 1.0), (8, 0.1)])),
            (json("[1.5]"), "[1.5,2]", json("[1.5,2.0]")),
            (json(r#"[1.5,2,"a"]"#), r#"["a",2]"#, json(r#"["a",2]"#)),
            (json(r#"{"a":null,"b":1}"#), r#"{"a":"x","b":null,"c":2}"#, json(r#"{"a":"x","b":null,"c":2}"#)),
            (json("1"), "-1", json("-1")),
        ];
        for (old, text, expected) in cases {
            assert_eq!(edit(&old, text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn bytes_remain_bytes_when_elements_are_removed_moved_or_renamed() {
        let bytes = |byte: u8| Any::Bytes(vec![byte].into());
        let field = |name: &str, value: Any| (Any::Text(name.into()), value);
        let file = |id, data| Any::Map(vec![field("id", Any::Unsigned(id)), field("data", data)]);
        let files = vec![file(1, Any::Null), file(2, bytes(2))];
        let cases = [
            (files.clone(), r#"[{"id":3,"data":[2]}]"#, vec![file(3, bytes(2))]),
            (
                files.clone(),
                r#"[{"id":4,"data":[2]},{"id":3,"data":null}]"#,
                vec![file(4, bytes(2)), file(3, Any::Null)],
            ),
            (
                files,
                r#"[{"id":1,"data":[1]},{"id":2,"data":[2]}]"#,
                vec![file(1, bytes(1)), file(2, bytes(2))],
            ),
            (vec![Any::Null, bytes(1)], "[[2]]", vec![bytes(2)]),
            (vec![json("\"a\""), bytes(1)], "[[2],\"a\"]", vec![bytes(2), json("\"a\"")]),
            (vec![json("[]"), Any::List(vec![bytes(1)])], "[[[2]]]", vec![Any::List(vec![bytes(2)])]),
            (vec![json("[1]"), bytes(1)], "[[2],[3]]", vec![json("[2]"), bytes(3)]),
            (
                vec![Any::Map(vec![field("a", bytes(1)), field("n", json("1"))])],
                r#"[{"b":[1],"n":1,"new":"x"}]"#,
                vec![Any::Map(vec![
                    field("b", bytes(1)),
                    field("n", json("1")),
                    field("new", json("\"x\"")),
                ])],
            ),
        ];
        for (old, text, expected) in cases {
            assert_eq!(edit(&Any::List(old), text).unwrap(), Any::List(expected), "{text}");
        }
    }

    #[test]
    fn only_an_edit_that_would_take_too_long_is_rejected() {
        let bytes = || Any::Bytes(vec![1].into());
        let list = |count: usize, element: &str| format!("[{}]", vec![element; count].join(","));
        let long = Any::List(vec![bytes(); 20_000]);
        assert_eq!(
            edit(&long, &list(19_999, "[2]")).unwrap(),
            Any::List(vec![Any::Bytes(vec![2].into()); 19_999])
        );
        // Every new element is compared with the one long element.
        let wide = (Any::List(vec![Any::List(vec![bytes(); 2000])]), list(2000, "[]"));
        // Every level is converted twice, first by position and then by example.
        let deep = (0..50)
            .fold((Any::List(vec![bytes(), json("[]")]), "[[1],[{}]]".to_owned()), |(old, new), _| {
                (Any::List(vec![old]), format!("[{new}]"))
            });
        for (old, text) in [wide, deep] {
            let detail = edit(&old, &text).map_or_else(|problem| problem.detail, |_| "converted".into());
            assert!(detail.contains("too complex"), "{detail}");
        }
    }

    #[test]
    fn an_edit_that_changes_a_type_is_rejected() {
        let cases = [
            (json("1"), "1.5", "the value must be an integer, not 1.5"),
            (json("\"1\""), "1", "must be a string"),
            (json(r#"{"a":[true]}"#), r#"{"a":[1]}"#, "an element of the field `a` must be true or false"),
            (Any::Bytes(vec![1].into()), "[256]", "must be a list of bytes"),
            (Any::F32(1.0), "1e300", "must be a 32-bit float"),
            (numbered(&[(7, 0.5)]), r#"{"x":1}"#, "a key must be an integer"),
            (Any::List(vec![json("[1]"), Any::Bytes(vec![1].into())]), "[[1]]", "fits several"),
            (Any::List(vec![json("[1]"), Any::Bytes(vec![2].into())]), "[[3]]", "fits several"),
        ];
        for (old, text, message) in cases {
            let detail = edit(&old, text).unwrap_err().detail;
            assert!(detail.contains(message), "{detail}");
        }
    }
}
