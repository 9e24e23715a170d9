//! Links from stack frames to source code.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parameters::parameters;
use crate::time::TimeParam;

parameters! {
    /// The profile frames to link.
    pub struct SourceLinksParams {
        /// The query that selects the profile.
        pub query: String,
        /// The start of the time range. The default is one hour before the end.
        pub start: Option<TimeParam>,
        /// The end of the time range. The default is now.
        pub end: Option<TimeParam>,
        /// The function of each frame.
        pub function: Vec<String>,
        /// The file of each frame.
        pub file: Vec<String>,
        /// The line number of each frame.
        pub line: Vec<String>,
    }
}

/// The links of the frames that belong to the application's repository.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FrameLinks {
    pub links: Vec<FrameLink>,
}

/// The source link of a profile frame.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FrameLink {
    /// The path in the profile, by which the client finds the link of a frame.
    pub file: String,
    #[serde(flatten)]
    pub link: SourceLink,
}

/// A link to a line of source code.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceLink {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub function: String,
    /// The path of the file, relative to the root of the repository.
    pub path: String,
    pub line: u32,
    pub url: String,
}
