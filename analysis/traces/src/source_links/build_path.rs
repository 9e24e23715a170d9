//! Maps the path in a stack frame to a path in the repository.

use super::SourceLinkOverride;
use super::frame::jvm_source_root;

/// Directories to which container images and builds usually copy the repository. `/_/` is the root of
/// deterministic .NET builds.
const BUILD_ROOTS: [&str; 8] =
    ["/app/", "/usr/src/app/", "/src/", "/build/", "/code/", "/workspace/", "/var/task/", "/_/"];

/// Returns `path` relative to the root of the repository whose web URL is `repository`, or `None` if the file
/// is not known to be in it.
pub(super) fn to_repository_path(
    path: &str,
    repository: Option<&str>,
    settings: &SourceLinkOverride,
) -> Option<String> {
    let prefix = settings.build_path_prefix.replace('\\', "/");
    let relative = match prefix.as_str() {
        "" => strip_default_root(path, repository)?,
        prefix => path.strip_prefix(prefix.trim_end_matches('/'))?.strip_prefix('/')?.to_owned(),
    };
    Some(match settings.replacement.trim_start_matches("./").trim_matches('/') {
        "" | "." => relative,
        directory => format!("{directory}/{relative}"),
    })
}

fn strip_default_root(path: &str, repository: Option<&str>) -> Option<String> {
    if let Some(relative) = BUILD_ROOTS.iter().find_map(|root| path.strip_prefix(root)) {
        return Some(relative.to_owned());
    }
    if let Some(checkout) = path.strip_prefix("/home/runner/work/") {
        // GitHub Actions checks out to `NAME/NAME` in this directory.
        return checkout.splitn(3, '/').nth(2).map(str::to_owned);
    }
    if path.ends_with(".go") {
        // With -trimpath or in GOPATH, the path contains the module, which is named after the repository.
        // Other relative paths belong to the standard library or a dependency.
        let (_, module) = repository?.split_once("://")?;
        return Some(path.split_once(&format!("{module}/"))?.1.to_owned());
    }
    if path.starts_with('/') || path.contains(':') {
        return None;
    }
    Some(match jvm_source_root(path) {
        Some(root) if !path.contains(root) => format!("{root}/{path}"),
        _ => path.to_owned(),
    })
}
