//! Generates the OpenAPI document from the routes, and serves it.

use std::sync::{Arc, OnceLock};

use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use bytes::Bytes;
use serde_json::{Map, Value, json};
use utoipa::OpenApi;
use utoipa::openapi::path::{Operation, Parameter};
use utoipa::openapi::{self, RefOr};
use utoipa_axum::routes;

use crate::gateway::{Routes, Shared};
use crate::problem::{PROBLEM_JSON, Problem, ProblemBody};
use crate::request::style;

const SUMMARY: &str = "The HTTP API for Atomix's replicated maps, sets, multimaps, values, numbers, IDs, \
    topics, journals, queues, locks, semaphores, elections, groups and rate limiters. \
    `{path}` is the path of a resource and may contain slashes. \
    Every error has an `effect` field that tells you whether the request took effect: \
    `not-done`, `unknown` or `done`. To let operators see which program is busy, send the same `program`, \
    `host` and `pid` as for your sessions with every request, URL-encoded as in \
    `Atomix-Process: program=job.py&host=web-1&pid=4242`.";

/// Headers that make a write conditional.
const CONDITIONS: [&str; 3] = ["If-Match", "If-None-Match", "Atomix-Fence"];

#[derive(OpenApi)]
#[openapi(components(schemas(ProblemBody)))]
struct Common;

/// The OpenAPI document.
#[derive(Default)]
struct Description {
    /// What the routes declare. It is filled in last, because it includes the route that serves the document.
    generated: OnceLock<openapi::OpenApi>,
    /// The completed document as JSON. It is built on demand, because that takes longer than building the
    /// router, and most gateways are never asked for it.
    json: OnceLock<Bytes>,
}

/// Returns this OpenAPI document.
#[utoipa::path(get, path = "/v1/openapi.json", tag = "cluster", responses(
    (status = 200, description = "OpenAPI 3.1", body = Object),
))]
async fn get_description(Extension(description): Extension<Arc<Description>>) -> impl IntoResponse {
    let json =
        description.json.get_or_init(|| completed(json!(description.generated.get())).to_string().into());
    ([(CONTENT_TYPE, "application/json")], json.clone())
}

/// Converts `routes` to a router, and adds the route that serves their OpenAPI document.
pub(crate) fn serve(routes: Routes) -> Router<Arc<Shared>> {
    let description = Arc::new(Description::default());
    let own = Routes::with_openapi(Common::openapi()).routes(routes!(get_description));
    let (router, generated) = own.layer(Extension(description.clone())).merge(routes).split_for_parts();
    description.generated.get_or_init(|| generated);
    router.route_layer(from_fn_with_state(description, refuse_other_conditions))
}

/// Rejects a write that has a condition header that its route doesn't declare. The route would otherwise
/// ignore the condition and write anyway.
async fn refuse_other_conditions(
    State(description): State<Arc<Description>>,
    request: Request,
    next: Next,
) -> Response {
    let is_ignored =
        |name: &&str| request.headers().contains_key(*name) && !description.takes(&request, name);
    let conditions = if request.method().is_safe() { &[][..] } else { &CONDITIONS };
    match conditions.iter().copied().find(is_ignored) {
        Some(name) => Problem::malformed(format!(
            "this route doesn't support the `{name}` header: use a transaction to make the write \
             conditional"
        ))
        .into_response(),
        None => next.run(request).await,
    }
}

impl Description {
    /// Returns whether the route of a write declares a header.
    fn takes(&self, request: &Request, header: &str) -> bool {
        let is_header =
            |parameter: &_| matches!(parameter, RefOr::T(Parameter { name, .. }) if name == header);
        self.write_operation(request)
            .and_then(|it| it.parameters.as_ref())
            .is_some_and(|all| all.iter().any(is_header))
    }

    fn write_operation(&self, request: &Request) -> Option<&Operation> {
        let matched = request.extensions().get::<MatchedPath>()?.as_str();
        // Strip any prefix under which the application nested the router.
        let item = self.generated.get()?.paths.get_path_item(&matched[matched.rfind("/v1/")?..])?;
        match *request.method() {
            Method::PUT => item.put.as_ref(),
            Method::POST => item.post.as_ref(),
            Method::DELETE => item.delete.as_ref(),
            Method::PATCH => item.patch.as_ref(),
            _ => None,
        }
    }
}

/// Completes the generated document with the parts that all routes share, and fixes up some of its schemas.
fn completed(mut document: Value) -> Value {
    document["info"] =
        json!({ "title": "Atomix", "version": env!("CARGO_PKG_VERSION"), "description": SUMMARY });
    // The URL is relative to this document, because an application may nest the router under a prefix.
    document["servers"] = json!([{ "url": ".." }]);
    document["components"]["securitySchemes"] = json!({ "token": { "type": "http", "scheme": "bearer" } });
    document["security"] = json!([{ "token": [] }, {}]);
    allow_null_data(&mut document);
    for (name, part) in [("Task", "TaskFacts"), ("ClusterSession", "SessionFacts")] {
        flatten(&mut document["components"]["schemas"], name, part);
    }
    let fields = &mut document["components"]["schemas"]["Problem"]["properties"];
    let grant = "If a request was rejected because the session holds the grant, its current number.";
    fields["grant"] = json!({ "type": "integer", "description": grant });
    fields["unmet"] =
        json!({ "type": "string", "description": "Identifies the transaction condition that wasn't met." });
    let signs_of_data = signs_of_data(&document["components"]["schemas"]);
    let mut paths = Map::new();
    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        for operation in item.as_object_mut().into_iter().flat_map(Map::values_mut) {
            let text = operation.to_string();
            if signs_of_data.iter().any(|sign| text.contains(sign)) {
                let own = operation["parameters"].as_array().into_iter().flatten().cloned();
                operation["parameters"] = own.chain(style::parameters().iter().map(|it| json!(it))).collect();
            }
            add_problems(&mut operation["responses"]);
        }
        // OpenAPI has no syntax for a path parameter that contains slashes.
        paths.insert(path.replace("{*", "{"), item.take());
    }
    document["paths"] = paths.into();
    document
}

/// Returns the texts that appear in the description of an operation if it carries users' keys or values.
fn signs_of_data(schemas: &Value) -> Vec<String> {
    let reference = |name: &str| format!("\"#/components/schemas/{name}\"");
    let mut signs = vec!["\"json_key\"".to_owned(), "text/event-stream".to_owned(), reference("Data")];
    let described = |(name, schema): (&String, &Value)| (reference(name), schema.to_string());
    let mut rest = Vec::from_iter(schemas.as_object().into_iter().flatten().map(described));
    while let Some(found) = rest.iter().position(|(_, text)| signs.iter().any(|sign| text.contains(sign))) {
        signs.push(rest.swap_remove(found).0);
    }
    signs
}

/// Replaces `oneOf` with `anyOf` in the schemas of `Option<Data>`.
///
/// utoipa generates `oneOf` with the choices `Data` and `null`, which rejects `null` because it matches both.
fn allow_null_data(schema: &mut Value) {
    let is_data = |choice: &Value| choice["$ref"] == "#/components/schemas/Data";
    match schema {
        Value::Object(fields) => {
            if fields.get("oneOf").and_then(Value::as_array).is_some_and(|all| all.iter().any(is_data))
                && let Some(choices) = fields.remove("oneOf")
            {
                fields.insert("anyOf".into(), choices);
            }
            fields.values_mut().for_each(allow_null_data);
        }
        Value::Array(items) => items.iter_mut().for_each(allow_null_data),
        _ => {}
    }
}

/// Merges the schema `part` into the schema `name`.
///
/// utoipa uses `allOf` for a struct with a flattened field, but generated clients must keep seeing the single
/// type that was released.
fn flatten(schemas: &mut Value, name: &str, part: &str) {
    let mut part = schemas.as_object_mut().and_then(|schemas| schemas.remove(part)).unwrap_or_default();
    let mut whole = schemas[name]["allOf"][1].take();
    whole["description"] = schemas[name]["description"].take();
    if let (Value::Object(own), Value::Object(more)) = (&mut whole["properties"], part["properties"].take()) {
        own.extend(more);
    }
    if let (Value::Array(own), Value::Array(more)) = (&mut whole["required"], part["required"].take()) {
        own.extend(more);
    }
    schemas[name] = whole;
}

/// Adds generic 4XX and 5XX responses, and sets the body of every error response to the `Problem` schema.
fn add_problems(responses: &mut Value) {
    responses["4XX"]["description"] = "The request was rejected. `detail` explains why.".into();
    responses["5XX"]["description"] =
        "The request couldn't be completed. The `effect` field indicates whether the request may have \
         taken effect."
            .into();
    for (status, response) in responses.as_object_mut().into_iter().flatten() {
        if status.starts_with(['4', '5']) {
            response["content"] =
                json!({ PROBLEM_JSON: { "schema": { "$ref": "#/components/schemas/Problem" } } });
        }
    }
}
