//! Converts the schemas of the OpenAPI document to TypeScript types.
//!
//! A generator from npm would need a running server or a committed copy of the document. This one handles only
//! what schemars produces.

use serde_json::Value;

const HEADER: &str =
    "// Generated from shared/api by `UPDATE_DOCS=1 scripts/test.sh is_up_to_date`. Do not edit.\n";

pub(crate) fn render(document: &Value) -> String {
    let schemas = document["components"]["schemas"].as_object().unwrap();

    let mut module = HEADER.to_owned();
    for (name, schema) in schemas {
        // schemars appends a number to a name that is taken.
        assert!(!schemas.contains_key(&format!("{name}2")), "two API types are named {name}");
        module += &format!("export type {name} = {};\n", render_type(schema));
    }
    module
}

/// Renders the intersection of a schema's constraints. A flattened enum produces several.
fn render_type(schema: &Value) -> String {
    if let Some(value) = schema.get("const") {
        return value.to_string();
    }
    if schema["enum"].is_array() {
        return join(&schema["enum"], " | ", Value::to_string);
    }

    let constraints = [
        schema["$ref"].as_str().unwrap_or_default().replace("#/components/schemas/", ""),
        match &schema["type"] {
            kind @ Value::String(_) => render_kind(kind, schema),
            kinds => join(kinds, " | ", |kind| render_kind(kind, schema)),
        },
        join(&schema["anyOf"], " | ", render_type),
        join(&schema["oneOf"], " | ", render_type),
        join(&schema["allOf"], " & ", |part| format!("({})", render_type(part))),
    ];
    let constraints: Vec<String> = constraints.into_iter().filter(|text| !text.is_empty()).collect();

    match constraints.as_slice() {
        [] => "unknown".to_owned(),
        [only] => only.clone(),
        several => format!("({})", several.join(") & (")),
    }
}

fn render_kind(kind: &Value, schema: &Value) -> String {
    match kind.as_str().unwrap() {
        "integer" => "number".to_owned(),
        "array" if schema["prefixItems"].is_array() => {
            format!("[{}]", join(&schema["prefixItems"], ", ", render_type))
        }
        "array" => format!("Array<{}>", render_type(&schema["items"])),
        "object" => render_object(schema),
        other => other.to_owned(),
    }
}

fn render_object(schema: &Value) -> String {
    let Some(properties) = schema["properties"].as_object() else {
        let numbered = schema["patternProperties"].as_object().and_then(|patterns| patterns.values().next());
        return format!(
            "Record<string, {}>",
            render_type(numbered.unwrap_or(&schema["additionalProperties"]))
        );
    };

    let fields = properties.iter().map(|(name, field)| {
        let is_required =
            schema["required"].as_array().is_some_and(|names| names.iter().any(|other| other == name));
        if is_required {
            format!("{name:?}: {}", render_type(field))
        } else {
            // An optional field is omitted instead of being null.
            format!("{name:?}?: {}", render_type(field).trim_end_matches(" | null"))
        }
    });
    format!("{{ {} }}", fields.collect::<Vec<_>>().join("; "))
}

fn join(array: &Value, separator: &str, render: impl Fn(&Value) -> String) -> String {
    array.as_array().into_iter().flatten().map(render).collect::<Vec<_>>().join(separator)
}
