//! Generates the OpenAPI 3.1 document from the route table.

use std::sync::LazyLock;

use axum::http::{Method, header};
use axum::response::IntoResponse;
use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use tricord_auth::{RouteAccess, RouteOption};
use tricord_model::Tenant;

use crate::endpoint::RouteEntry;
use crate::envelope::ApiError;
use crate::routes::GROUPS;

const DESCRIPTION: &str = "Tricord's own APIs are described with their types. For the compatibility APIs, see the \
    documentation of Prometheus, Loki, Tempo, Jaeger, Pyroscope and Alertmanager. `x-permission` is the required \
    permission, and `x-aliases` lists the other paths of an operation.";

/// Responds with the document.
pub async fn serve() -> impl IntoResponse {
    static JSON: LazyLock<String> = LazyLock::new(|| document().to_string());
    ([(header::CONTENT_TYPE, "application/json")], JSON.as_str())
}

/// Returns the document. It omits gRPC services.
#[must_use]
pub fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    let mut schemas = settings.into_generator();

    let mut paths = json!({});
    for group in GROUPS {
        for entry in group.entries.iter().filter(|entry| !entry.route.options.contains(&RouteOption::Grpc)) {
            let mut aliases = entry.route.full_paths();
            let path = aliases.remove(0).replace("{*", "{");

            for method in entry.route.methods {
                let mut operation = describe_operation(entry, method, &path, &mut schemas);
                operation["operationId"] =
                    format!("{}_{}_{method}", group.name, entry.name).to_lowercase().into();
                operation["tags"] = json!([group.name]);
                operation["x-aliases"] = json!(aliases);
                paths[&path][method.as_str().to_lowercase()] = operation;
            }
        }
    }

    json!({
        "openapi": "3.1.0",
        "info": { "title": "Tricord", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION },
        "security": [{}, { "password": [] }, { "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": {
                "password": { "type": "http", "scheme": "basic" },
                "token": { "type": "http", "scheme": "bearer" },
            },
        },
    })
}

/// Returns the name of a permission in the manual.
#[must_use]
pub fn permission_name(access: RouteAccess) -> &'static str {
    match access {
        RouteAccess::Probe | RouteAccess::Public => "none",
        RouteAccess::Identity => "credentials",
        RouteAccess::Any => "any",
        RouteAccess::Read => "read",
        RouteAccess::Write => "write",
        RouteAccess::Responder => "responder",
        RouteAccess::Admin => "admin",
        RouteAccess::Cluster => "cluster admin",
    }
}

fn describe_operation(
    entry: &RouteEntry,
    method: &Method,
    path: &str,
    schemas: &mut SchemaGenerator,
) -> Value {
    let text = json!({ "type": "string" });
    let mut parameters = vec![json!({ "in": "header", "name": Tenant::HEADER, "schema": text })];
    for name in path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}')) {
        parameters.push(json!({ "in": "path", "name": name, "required": true, "schema": text }));
    }
    for spec in (entry.parameters)() {
        let name = spec.name.replace('*', "NAME");
        parameters.push(
            json!({ "in": "query", "name": name, "description": spec.description, "schema": spec.schema }),
        );
    }

    let mut operation = json!({
        "summary": remove_links(entry.summary),
        "x-permission": permission_name(entry.route.access),
        "parameters": parameters,
        "responses": describe_responses(&(entry.response)(schemas), schemas),
    });

    let mut request_settings = SchemaSettings::draft2020_12().for_deserialize();
    request_settings.inline_subschemas = true;
    let body = (entry.body)(&mut request_settings.into_generator());
    if method != Method::GET && !is_unit(&body) {
        let content = match body.as_bool() {
            Some(_) => {
                json!({ "application/octet-stream": { "schema": { "type": "string", "format": "binary" } } })
            }
            None => json!({ "application/json": { "schema": body } }),
        };
        operation["requestBody"] = json!({ "content": content });
    }

    operation
}

fn describe_responses(data: &Schema, schemas: &mut SchemaGenerator) -> Value {
    if data.as_bool().is_some() {
        return json!({ "default": { "description": "See the manual." } });
    }

    let with_json = |description: &str, schema: Value| json!({ "description": description, "content": { "application/json": { "schema": schema } } });
    let messages = json!({ "type": "array", "items": { "type": "string" } });
    let envelope = json!({
        "type": "object",
        "required": ["status", "data"],
        "properties": { "status": { "const": "success" }, "data": data, "warnings": messages, "infos": messages },
    });

    let mut responses = Map::new();
    responses
        .insert("default".to_owned(), with_json("An error.", schemas.subschema_for::<ApiError>().to_value()));
    if is_unit(data) {
        responses.insert("204".to_owned(), json!({ "description": "Success." }))
    } else {
        responses.insert("200".to_owned(), with_json("Success.", envelope))
    };
    responses.into()
}

fn is_unit(schema: &Schema) -> bool {
    schema.get("type").is_some_and(|kind| kind == "null")
}

/// Replaces each Markdown link with its text, because the targets are pages of the manual.
fn remove_links(markdown: &str) -> String {
    let mut text = String::new();
    let mut rest = markdown;
    while let Some((before, target)) = rest.split_once("](") {
        text.push_str(&before.replace('[', ""));
        rest = target.split_once(')').map_or("", |(_, after)| after);
    }

    text + rest
}
