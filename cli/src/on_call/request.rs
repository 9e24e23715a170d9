//! The options, requests and output that all `tricord on-call` commands share.

use anyhow::{Result, anyhow, bail};
use clap::Args;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tricord_api::client::{ApiRequest, decode};

use crate::ServerConfig;
use crate::client::{ApiClient, ClientOptions, HttpResponse, log_annotations};
use crate::table::{self, escape_control_chars};

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
pub(super) struct RequestOptions {
    #[command(flatten)]
    client: ClientOptions,
    /// Print the JSON response
    #[arg(long)]
    json: bool,
}

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
pub(crate) struct ActorOption {
    /// Your name in the history, unless the server authenticates you [default: the operating system's user name]
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
}

impl RequestOptions {
    pub(super) fn connect(&self, settings: &dyn ServerConfig) -> Result<ApiClient> {
        self.client.api_client(settings)
    }

    /// Prints `response` with `--json`, and otherwise the text that `render` returns.
    pub(super) fn print(&self, response: &Value, render: impl FnOnce() -> String) -> Result<()> {
        // JSON encoders leave DEL and the C1 control characters unescaped.
        table::print(&if self.json { escape_control_chars(&response.to_string()) + "\n" } else { render() })
    }
}

impl ActorOption {
    pub(crate) fn name(&self) -> Option<String> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        self.by.clone().or_else(|| variable("USER")).or_else(|| variable("LOGNAME")).or_else(passwd_user_name)
    }
}

/// Looks up the name of the current user, because containers often set no variable for it.
fn passwd_user_name() -> Option<String> {
    let uid = rustix::process::getuid().as_raw().to_string();
    let passwd = std::fs::read_to_string("/etc/passwd").ok()?;
    let entry = passwd.lines().find(|line| line.split(':').nth(2) == Some(uid.as_str()))?;
    entry.split(':').next().map(str::to_owned)
}

/// Sends a request to the on-call API and logs its warnings. Returns the data, and the whole body for `--json`.
pub(super) async fn call<R: DeserializeOwned>(
    client: &ApiClient,
    request: ApiRequest<R>,
) -> Result<(R, Value)> {
    let (data, response) = client.call(request).await.map_err(escape_error)?;
    log_annotations(&[&response]);
    Ok((data, response.to_json()?))
}

/// Returns a successful response of the Alertmanager API. An empty body is returned as `{}`.
pub(super) async fn call_alertmanager(client: &ApiClient, request: ApiRequest) -> Result<HttpResponse> {
    let mut response = client.fetch(request).await.map_err(escape_error)?;
    if response.body.trim().is_empty() {
        response.body = "{}".to_owned();
    }
    response.ensure_json()?;
    if response.status.is_success() {
        return Ok(response);
    }

    let outcome = response.outcome();
    match decode::<String>(response.body.as_bytes()).ok().or(outcome.message).or(outcome.error) {
        Some(message) => bail!("{}", escape_control_chars(&message)),
        None => bail!("{} responded with {}", response.url, response.status),
    }
}

/// Makes an error safe to print. The error for a denied request quotes the response.
fn escape_error(error: anyhow::Error) -> anyhow::Error {
    anyhow!(escape_control_chars(&format!("{error:#}")))
}

/// Parses the ID of a page, override or silence, which becomes a segment of a URL path.
pub(super) fn parse_id(id: &str) -> Result<String, String> {
    let is_valid =
        !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_valid { Ok(id.to_owned()) } else { Err("an ID consists of letters, digits, - and _".to_owned()) }
}

/// Renders a table with `-` in empty cells, or a line that reports that there are no `noun`.
pub(crate) fn render_table(noun: &str, headers: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let fill = |cell: String| if cell.is_empty() { "-".to_owned() } else { cell };
    let rows: Vec<Vec<String>> = rows.map(|row| row.into_iter().map(fill).collect()).collect();
    if rows.is_empty() { format!("No {noun}.\n") } else { table::render(headers, &rows) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_cannot_change_the_path() {
        assert!(parse_id("0b1e-42_a").is_ok());
        for id in ["", "..", "a/b", "a?b", "a%2fb"] {
            assert!(parse_id(id).is_err(), "{id}");
        }
    }
}
