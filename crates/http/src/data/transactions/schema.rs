//! Generates the OpenAPI schema of a transaction from the parser's tables of operations.

use atomix::transaction::MOST_PARTS;
use utoipa::openapi::schema::{
    AdditionalProperties, ArrayBuilder, ObjectBuilder, OneOfBuilder, SchemaType, Type,
};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::transactions::{Form, forms};

/// The fields that no operation requires.
const OPTIONAL: &[&str] = &[
    "ttl",
    "keep_ttl",
    "renew",
    "delay",
    "priority",
    "prefix",
    "rerun",
    "group",
    "headers",
    "keep_result",
    "result",
    "dropped",
];

/// A marker type that provides the OpenAPI schema of the request body.
pub(super) struct TransactionBody;

impl ToSchema for TransactionBody {
    fn name() -> std::borrow::Cow<'static, str> {
        "Transaction".into()
    }
}

impl PartialSchema for TransactionBody {
    fn schema() -> RefOr<Schema> {
        let summary = "A transaction consists of conditions (`if`), reads (`read`) and writes (`then`). \
            Reads return the state from before the writes are applied.";
        let mut transaction = closed().description(Some(summary)).min_properties(Some(1));
        for (list, forms) in forms() {
            let parts = forms.iter().fold(OneOfBuilder::new(), |parts, form| parts.item(part(form)));
            let parts = ArrayBuilder::new().items(parts).max_items(Some(MOST_PARTS));
            transaction = transaction.property(list, parts);
        }
        transaction.into()
    }
}

fn closed() -> ObjectBuilder {
    ObjectBuilder::new().additional_properties(Some(AdditionalProperties::FreeForm(false)))
}

fn of_type(kind: impl Into<SchemaType>) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(kind)
}

fn part(form: &Form) -> ObjectBuilder {
    let path = of_type(Type::String).min_length(Some(1)).examples(["/examples/one"]);
    let op = of_type(Type::String).enum_values(Some([form.name]));
    let mut part = closed().title(Some(form.name)).property("op", op).required("op");
    part = part.property("path", path).required("path");
    for name in form.fields.iter().copied() {
        part = part.property(name, field(form.name, name));
        let may_name_a_task = form.name.starts_with("tasks") && form.fields.contains(&"key");
        let is_optional = OPTIONAL.contains(&name) || (may_name_a_task && ["key", "id"].contains(&name));
        if !is_optional {
            part = part.required(name);
        }
    }
    part
}

fn field(operation: &str, name: &str) -> ObjectBuilder {
    let integer = || {
        of_type(SchemaType::from_iter([Type::Integer, Type::String]))
            .description(Some("An integer, written as a number or a string."))
    };
    match name {
        "token" if operation.starts_with("tasks") => {
            integer().description(Some("The `token` that you received with the task."))
        }
        "id" => integer().description(Some("The task's ID, as a number or a string.")),
        "version" | "token" | "priority" => integer(),
        "value" if operation.starts_with("long") => integer(),
        "ttl" | "delay" | "keep_result" => {
            of_type(Type::String).pattern(Some("^ *[0-9]+ *(ms|s|m|h|d) *$")).examples(["30s"])
        }
        "from" | "to" | "through" => integer().description(Some("A position in the journal.")),
        "prefix" | "reader" => of_type(Type::String),
        "name" => of_type(Type::String).min_length(Some(1)),
        "dropped" => of_type(Type::String)
            .enum_values(Some(["too-large", "unencodable"]))
            .description(Some("Why you can't send the `result` that the handler returned.")),
        "keep_ttl" => of_type(Type::Boolean).description(Some(
            "Keeps the expiration time of an existing value, in which case `ttl` only applies to a new one.",
        )),
        "renew" => of_type(Type::Boolean).description(Some(
            "Applies `ttl` even if the value is already present. By default, it keeps its expiration time.",
        )),
        "rerun" => of_type(Type::Boolean),
        "headers" => of_type(Type::Object).additional_properties(Some(of_type(Type::String))),
        "key" | "group" if operation.starts_with("tasks") => of_type(Type::String).min_length(Some(1)),
        _ => of_type(SchemaType::AnyValue),
    }
}
