//! Finds breaking changes between a released OpenAPI description and a newer one.
//!
//! The newer description may add routes, optional parameters, statuses, fields and enum values. It may also
//! accept a wider range of requests, and rename its schemas.

use serde_json::Value;

use super::schemas::{Direction, Schemas};

/// Returns the path, the method and the description of each operation.
pub(super) fn operations(document: &Value) -> impl Iterator<Item = (&String, &String, &Value)> {
    let paths = entries(&document["paths"]);
    paths.flat_map(|(path, methods)| {
        entries(methods).map(move |(method, operation)| (path, method, operation))
    })
}

/// Describes each change that may break a caller who follows the released description.
pub(super) fn breaks(released: &Value, present: &Value) -> Vec<String> {
    let mut comparison = Comparison { schemas: Schemas::new(released, present), breaks: Vec::new() };
    for (path, method, old) in operations(released) {
        let place = format!("{} {path}", method.to_uppercase());
        let new = &present["paths"][path][method];
        if comparison.is_kept(&place, new) {
            comparison.request(&place, old, new);
            comparison.responses(&place, old, new);
        }
    }
    for (name, old) in entries(&released["components"]["securitySchemes"]) {
        if present["components"]["securitySchemes"][name] != *old {
            comparison.breaks.push(format!("the security scheme {name} has changed"));
        }
    }
    for way in
        items(&released["security"]).filter(|way| !items(&present["security"]).any(|kept| kept == *way))
    {
        comparison.breaks.push(format!("the credentials {way} are no longer enough"));
    }
    comparison.breaks
}

/// Returns the entries of an object, and none for any other value.
pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns the items of a list, and none for any other value.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

struct Comparison<'a> {
    schemas: Schemas<'a>,
    breaks: Vec<String>,
}

impl<'a> Comparison<'a> {
    fn request(&mut self, place: &str, old: &'a Value, new: &'a Value) {
        // Generated clients name their methods after it.
        if old["operationId"] != new["operationId"] {
            self.breaks.push(format!("{place}: the operationId has changed"));
        }
        let named = |parameter: &Value| {
            format!("{place}: {} parameter {}", parameter["in"], parameter["name"]).replace('"', "")
        };
        let find = |operation: &'a Value, wanted| {
            items(&operation["parameters"])
                .find(|other| named(other) == named(wanted))
                .unwrap_or(&Value::Null)
        };
        for parameter in items(&old["parameters"]) {
            let (place, kept) = (named(parameter), find(new, parameter));
            if self.is_kept(&place, kept) {
                self.schema(&place, parameter, kept, Direction::Request);
            }
        }
        for parameter in items(&new["parameters"]) {
            self.not_newly_required(&named(parameter), find(old, parameter), parameter);
        }
        let (place, old, new) = (format!("{place}: body"), &old["requestBody"], &new["requestBody"]);
        self.not_newly_required(&place, old, new);
        self.named_schemas(&place, &old["content"], &new["content"], Direction::Request);
    }

    fn responses(&mut self, place: &str, old: &'a Value, new: &'a Value) {
        for (status, old) in entries(&old["responses"]) {
            let (place, new) = (format!("{place}: status {status}"), &new["responses"][status]);
            if self.is_kept(&place, new) {
                for part in ["headers", "content"] {
                    self.named_schemas(&place, &old[part], &new[part], Direction::Response);
                }
            }
        }
    }

    /// Compares headers, or media types.
    fn named_schemas(&mut self, place: &str, old: &'a Value, new: &'a Value, direction: Direction) {
        for (name, old) in entries(old) {
            let place = format!("{place}: {name}");
            if self.is_kept(&place, &new[name]) {
                self.schema(&place, old, &new[name], direction);
            }
        }
    }

    fn schema(&mut self, place: &str, old: &'a Value, new: &'a Value, direction: Direction) {
        let breaks = self.schemas.breaks(&old["schema"], &new["schema"], direction);
        self.breaks.extend(breaks.into_iter().map(|what| format!("{place}: {what}")));
    }

    fn not_newly_required(&mut self, place: &str, old: &Value, new: &Value) {
        if new["required"] == true && old["required"] != true {
            self.breaks.push(format!("{place} is required now"));
        }
    }

    /// Notes a break if a part is missing.
    fn is_kept(&mut self, place: &str, part: &Value) -> bool {
        if part.is_null() {
            self.breaks.push(format!("{place} is gone"));
        }
        !part.is_null()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PUT: &str = "/paths/~1entry/put";

    fn released() -> Value {
        let body =
            |name| json!({"application/json": {"schema": {"$ref": format!("#/components/schemas/{name}")}}});
        let part = |op| json!({"type": "object", "required": ["op"], "properties": {"op": {"type": "string", "enum": [op]}}});
        json!({
            "security": [{"token": []}, {}],
            "paths": {"/entry": {"put": {
                "operationId": "put_entry",
                "parameters": [{"in": "query", "name": "ttl", "schema": {"type": "integer", "minimum": 1}}],
                "requestBody": {"content": body("Write")},
                "responses": {
                    "200": {"content": body("Written"), "headers": {"ETag": {"schema": {"type": "string"}}}},
                    "412": {},
                },
            }}},
            "components": {"securitySchemes": {"token": {"scheme": "bearer"}}, "schemas": {
                "Write": {"type": "object", "properties": {
                    "label": {"type": ["string", "null"], "maxLength": 128},
                    "parts": {"type": "array", "items": {"oneOf": [part("put"), part("remove")]}},
                }},
                "Written": {"type": "object", "required": ["version"], "properties": {
                    "version": {"type": "integer", "format": "int64"},
                    "effect": {"type": "string", "enum": ["done", "unknown"]},
                    "earlier": {"oneOf": [{"$ref": "#/components/schemas/Written"}, {"type": "null"}]},
                }},
            }},
        })
    }

    /// Returns the breaks after one part has been set, or removed by `null`.
    fn breaks_after(pointer: &str, value: Value) -> Vec<String> {
        let pointer = pointer.replace("PUT", PUT).replace("SCHEMAS", "/components/schemas");
        let (parent, key) = pointer.rsplit_once('/').unwrap();
        let mut present = released();
        match present.pointer_mut(parent).unwrap() {
            Value::Object(object) if value.is_null() => drop(object.remove(key).unwrap()),
            Value::Array(list) if value.is_null() => drop(list.remove(key.parse().unwrap())),
            Value::Array(list) => list.push(value),
            object => object[key] = value,
        }
        breaks(&released(), &present)
    }

    #[test]
    fn additions_break_nothing() {
        let renamed = released().to_string().replace("Written", "Result");
        assert_eq!(breaks(&released(), &serde_json::from_str(&renamed).unwrap()), [""; 0]);
        for (pointer, value) in [
            ("/paths/~1entry/get", json!({})),
            ("PUT/summary", json!("Other words")),
            ("PUT/parameters/-", json!({"in": "query", "name": "new", "required": false})),
            ("PUT/parameters/0/schema/minimum", json!(0)),
            ("PUT/parameters/0/schema/type", json!(["integer", "string"])),
            ("PUT/responses/409", json!({})),
            ("SCHEMAS/Write/properties/new", json!({"type": "string"})),
            ("SCHEMAS/Write/properties/label/maxLength", json!(null)),
            ("SCHEMAS/Write/properties/label", json!({"anyOf": [{"type": "null"}, {"type": "string"}]})),
            ("SCHEMAS/Write/properties/parts/items/oneOf/-", json!({"type": "string"})),
            ("SCHEMAS/Written/properties/new", json!({"type": "string"})),
            ("SCHEMAS/Written/required/-", json!("effect")),
            ("SCHEMAS/Written/properties/effect/enum/-", json!("not-done")),
        ] {
            assert_eq!(breaks_after(pointer, value), [""; 0], "{pointer}");
        }
    }

    #[test]
    fn each_loss_is_a_break() {
        for (pointer, value, message) in [
            ("PUT", json!(null), "PUT /entry is gone"),
            ("PUT/operationId", json!("put"), "the operationId has changed"),
            ("PUT/parameters/0", json!(null), "query parameter ttl is gone"),
            ("PUT/parameters/0/in", json!("header"), "query parameter ttl is gone"),
            ("PUT/parameters/0/required", json!(true), "ttl is required now"),
            (
                "PUT/parameters/-",
                json!({"in": "query", "name": "new", "required": true}),
                "new is required now",
            ),
            ("PUT/parameters/0/schema/minimum", json!(2), "ttl: minimum"),
            ("PUT/parameters/0/schema/maximum", json!(9), "ttl: maximum"),
            ("PUT/parameters/0/schema/multipleOf", json!(2), "ttl: multipleOf"),
            ("PUT/parameters/0/schema/enum", json!([1]), "ttl: enum"),
            ("PUT/parameters/0/schema/type", json!("string"), "ttl: the type integer is gone"),
            ("PUT/requestBody", json!(null), "body: application/json is gone"),
            ("PUT/requestBody/required", json!(true), "body is required now"),
            ("PUT/responses/412", json!(null), "status 412 is gone"),
            ("PUT/responses/200/headers", json!(null), "ETag is gone"),
            ("SCHEMAS/Write/required", json!(["label"]), "field label is required now"),
            ("SCHEMAS/Write/additionalProperties", json!(false), "further fields"),
            ("SCHEMAS/Write/properties/label", json!(null), "field label is gone"),
            ("SCHEMAS/Write/properties/label/type", json!("string"), "label: the type null is gone"),
            ("SCHEMAS/Write/properties/parts/items/oneOf/1", json!(null), "op: the value \"remove\" is gone"),
            ("SCHEMAS/Written", json!(null), "leads nowhere"),
            ("SCHEMAS/Written/required", json!([]), "field version is optional now"),
            ("SCHEMAS/Written/properties/effect", json!(null), "field effect is gone"),
            ("SCHEMAS/Written/properties/effect/enum/1", json!(null), "the value \"unknown\" is gone"),
            ("SCHEMAS/Written/properties/version/format", json!("int32"), "version: format"),
            (
                "SCHEMAS/Written/properties/version/type",
                json!(["integer", "null"]),
                "version: it can be null now",
            ),
            (
                "SCHEMAS/Written/properties/earlier/oneOf/-",
                json!({"type": "object"}),
                "earlier: it can be object now",
            ),
            ("/components/securitySchemes/token", json!(null), "the security scheme token"),
            ("/security/1", json!(null), "the credentials {} are no longer enough"),
        ] {
            let found = breaks_after(pointer, value);
            assert!(found.iter().any(|found| found.contains(message)), "{pointer}: {found:?}");
        }
    }
}
