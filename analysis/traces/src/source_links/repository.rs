//! Builds the URL of a line in a repository's web interface.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Longer repository URLs and revisions are ignored.
const MAX_ATTRIBUTE_BYTES: usize = 500;
/// Everything but `/` and the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PLACEHOLDERS: [&str; 4] = ["{repository}", "{revision}", "{path}", "{line}"];

/// Converts a Git remote to the HTTP(S) URL of its web interface, without credentials. Returns `None` for
/// other schemes and for malformed remotes.
pub(super) fn web_url(remote: &str) -> Option<String> {
    if remote.len() > MAX_ATTRIBUTE_BYTES {
        return None;
    }
    let (scheme, (authority, path)) = match remote.trim_start_matches("git+").split_once("://") {
        Some((scheme, rest)) => (scheme, rest.split_once('/')?),
        // `git@host:owner/name.git`
        None => ("ssh", remote.split_once('@')?.1.split_once(':')?),
    };
    let address = authority.rsplit('@').next()?;
    let (host, port) = address.split_once(':').unwrap_or((address, "0"));
    let origin = match scheme {
        "http" | "https" => format!("{scheme}://{address}"),
        // The port of an SSH remote is not that of the web interface.
        "ssh" | "git" => format!("https://{host}"),
        _ => return None,
    };
    // An `@` after the authority means that a password contains an unescaped delimiter.
    let is_valid = !host.is_empty()
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        && port.parse::<u16>().is_ok()
        && !path.contains('@');
    let path = escape_path(path.split(['?', '#']).next()?.trim_matches('/').trim_end_matches(".git"))?;
    is_valid.then(|| format!("{origin}/{path}"))
}

/// Escapes a relative path. Returns `None` if a segment is empty, `.` or `..`.
fn escape_path(path: &str) -> Option<String> {
    let is_normalized = path.split('/').all(|segment| !matches!(segment, "" | "." | ".."));
    is_normalized.then(|| utf8_percent_encode(path, ESCAPED).to_string())
}

/// Returns whether a configured template yields HTTP(S) URLs of files and has only known placeholders.
pub(super) fn is_valid_template(template: &str) -> bool {
    let literal = PLACEHOLDERS.iter().fold(template.to_owned(), |text, name| text.replace(name, ""));
    ["http://", "https://", "{repository}"].iter().any(|start| template.starts_with(start))
        && template.contains("{path}")
        && !literal.contains(['{', '}'])
}

/// Chooses a template by the repository's host name. Unknown hosts get that of GitHub.
fn default_template(repository: &str, revision: &str) -> &'static str {
    let host = repository.split('/').nth(2).unwrap_or_default().to_ascii_lowercase();
    let is_gitea = ["gitea", "forgejo", "codeberg"].iter().any(|name| host.contains(name));
    let is_commit = revision.len() >= 7 && revision.bytes().all(|byte| byte.is_ascii_hexdigit());
    if host.contains("gitlab") {
        "{repository}/-/blob/{revision}/{path}#L{line}"
    } else if host.contains("bitbucket") {
        "{repository}/src/{revision}/{path}#lines-{line}"
    } else if is_gitea && is_commit {
        "{repository}/src/commit/{revision}/{path}#L{line}"
    } else if is_gitea {
        "{repository}/src/tag/{revision}/{path}#L{line}"
    } else {
        "{repository}/blob/{revision}/{path}#L{line}"
    }
}

/// A URL template in which only the path and the line remain to be filled in. Substituted values are escaped,
/// so they cannot introduce placeholders.
#[derive(Debug)]
pub(super) struct LinkTemplate(String);

impl LinkTemplate {
    /// Fills in the `configured` template, or the host's default if it is empty. `repository` is a result of
    /// [`web_url`]. Returns `None` if the template needs a value that is missing or invalid.
    pub(super) fn new(configured: &str, repository: Option<&str>, revision: &str) -> Option<Self> {
        let mut template = match configured {
            "" => default_template(repository?, revision).to_owned(),
            configured => configured.to_owned(),
        };
        if template.contains("{repository}") {
            template = template.replace("{repository}", repository?);
        }
        if template.contains("{revision}") {
            let revision = Some(revision).filter(|revision| revision.len() <= MAX_ATTRIBUTE_BYTES)?;
            template = template.replace("{revision}", &escape_path(revision)?);
        }
        Some(Self(template))
    }

    /// Returns the URL of a line, or `None` if `path` could lead out of the repository.
    pub(super) fn url(&self, path: &str, line: u32) -> Option<String> {
        Some(self.0.replace("{path}", &escape_path(path)?).replace("{line}", &line.to_string()))
    }
}
