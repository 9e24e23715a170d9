//! Generates the files that derive from the route table, and fails if they are out of date. Run the tests with
//! `UPDATE_DOCS=1` to rewrite the files.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod reference;
mod typescript;

use std::path::Path;

/// Compares a file with the result of `generate`, which receives its current text.
fn check_file(path: &str, generate: impl FnOnce(&str) -> String) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    let current = std::fs::read_to_string(&file).unwrap_or_default();
    let expected = generate(&current);

    if std::env::var_os("UPDATE_DOCS").is_some() && current != expected {
        return std::fs::write(file, expected).unwrap();
    }
    assert!(current == expected, "{path} is out of date; run this test with UPDATE_DOCS=1");
}

#[test]
fn route_reference_is_up_to_date() {
    check_file("docs/reference/http-api.md", reference::replace_tables);
}

#[test]
fn typescript_module_is_up_to_date() {
    check_file("ui/web/src/api/generated.ts", |_| typescript::render(&tricord_api::openapi::document()));
}
