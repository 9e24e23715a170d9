//! Saved views of the web UI.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a screen of the web UI.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ViewDefinition {
    /// The last segment of the screen's path, such as `logs`.
    pub screen: String,
    /// The query string of its URL, without the question mark.
    pub query: String,
}

/// A view that all users of the tenant can open.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SavedView {
    pub name: String,
    pub screen: String,
    pub query: String,
    /// The user or token that saved the view. Empty without authentication.
    pub author: String,
    /// The time of the last change, in Unix seconds.
    #[serde(rename = "updated")]
    pub updated_s: i64,
}

/// Views, sorted by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SavedViewList {
    pub views: Vec<SavedView>,
}
