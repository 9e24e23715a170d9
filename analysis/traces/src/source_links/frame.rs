//! A location in the application's code, and the rules that exclude standard libraries and dependencies.

use percent_encoding::percent_decode_str;

/// Frames with a longer path or function name are ignored.
const MAX_NAME_BYTES: usize = 1000;

/// Parts of a path that identify a standard library or a dependency.
const LIBRARY_PATHS: [&str; 13] = [
    "/site-packages/",
    "/dist-packages/",
    "/lib/python3",
    "/node_modules/",
    "/pkg/mod/",
    "/vendor/",
    "/.cargo/",
    "/cargo/registry/",
    "/cargo/git/",
    "/rustc/",
    "/library/std/src/",
    "/library/core/src/",
    "/library/alloc/src/",
];

/// Namespaces of the JVM and .NET standard libraries and of common frameworks. The paths of their frames do
/// not differ from those of the application.
const LIBRARY_NAMESPACES: [&str; 31] = [
    "java.",
    "javax.",
    "jakarta.",
    "jdk.",
    "sun.",
    "com.sun.",
    "kotlin.",
    "kotlinx.",
    "scala.",
    "akka.",
    "reactor.",
    "okhttp3.",
    "ch.qos.",
    "com.fasterxml.",
    "com.google.",
    "com.mysql.",
    "com.zaxxer.",
    "io.grpc.",
    "io.netty.",
    "io.opentelemetry.",
    "io.quarkus.",
    "io.vertx.",
    "org.apache.",
    "org.eclipse.",
    "org.hibernate.",
    "org.postgresql.",
    "org.springframework.",
    "io.micrometer.",
    "Grpc.",
    "Microsoft.",
    "System.",
];

/// A line of the application's code.
#[derive(Debug)]
pub(super) struct StackFrame {
    /// Empty if unknown.
    pub(super) function: String,
    /// The path at build or run time, with `/` as the separator.
    pub(super) path: String,
    pub(super) line: u32,
}

impl StackFrame {
    /// Creates a frame. Returns `None` if the location is invalid or belongs to a library.
    pub(super) fn new(function: &str, path: &str, line: &str) -> Option<Self> {
        let line = line.parse::<u32>().ok().filter(|line| *line > 0)?;
        if path.is_empty() || path.len().max(function.len()) > MAX_NAME_BYTES {
            return None;
        }
        let path = match path.strip_prefix("file://") {
            Some(escaped) => percent_decode_str(escaped).decode_utf8().ok()?.replace('\\', "/"),
            None => path.trim_start_matches("./").replace('\\', "/"),
        };
        let path = match function.rsplitn(3, '.').nth(2) {
            // The JVM records only the file name. The directory follows from the package.
            Some(package) if jvm_source_root(&path).is_some() && !path.contains('/') => {
                format!("{}/{path}", package.replace('.', "/"))
            }
            _ => path,
        };
        let is_printable = !path.contains(char::is_control) && !function.contains(char::is_control);
        (is_printable && !is_library(function, &path)).then(|| Self {
            function: function.to_owned(),
            path,
            line,
        })
    }
}

fn is_library(function: &str, path: &str) -> bool {
    let rooted = format!("/{path}");
    // Code without a file has a name such as `<frozen runpy>` or `node:events`.
    path.starts_with('<')
        || path.starts_with("node:")
        || LIBRARY_PATHS.iter().any(|part| rooted.contains(part))
        || LIBRARY_NAMESPACES.iter().any(|namespace| function.starts_with(namespace))
}

/// Returns the directory in which Maven and Gradle expect a file, or `None` if it is not in a JVM language.
pub(super) fn jvm_source_root(path: &str) -> Option<&'static str> {
    match path.rsplit_once('.')?.1 {
        "java" => Some("src/main/java"),
        "kt" => Some("src/main/kotlin"),
        "scala" => Some("src/main/scala"),
        _ => None,
    }
}
