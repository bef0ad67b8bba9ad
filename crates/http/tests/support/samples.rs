//! Generates sample values that are valid according to the OpenAPI description.

use serde_json::{Value, json};

/// Returns the smallest value that a schema allows.
pub(crate) fn sample(description: &Value, schema: &Value) -> Value {
    if let Some(name) = schema["$ref"].as_str() {
        return sample(description, description.pointer(&name[1..]).unwrap());
    }
    if let Some(named) =
        schema["oneOf"].as_array().and_then(|all| all.iter().find(|one| one["$ref"].is_string()))
    {
        return sample(description, named);
    }
    if let Some(first) = schema["enum"].get(0) {
        return first.clone();
    }
    match schema["type"].as_str() {
        Some("object") => {
            let names =
                schema["required"].as_array().into_iter().flatten().map(|name| name.as_str().unwrap());
            names.map(|name| (name.to_owned(), sample(description, &schema["properties"][name]))).collect()
        }
        Some("boolean") => json!(true),
        Some("string") => json!("1"),
        _ => schema.get("minimum").filter(|least| least.as_u64() > Some(1)).cloned().unwrap_or(json!(1)),
    }
}
