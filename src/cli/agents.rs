//! `tricord agents`: lists OpAMP agents and manages their policies.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::Value;
use tricord_api::types::agents::PolicySpec;

use crate::cli::client::ClientOptions;
use crate::cli::json_response::{items, log_annotations, parse_response, text};
use crate::cli::table;
use crate::config::CliOverrides;
use crate::config::file::read_text;

const EXAMPLES: &str = "\
Examples:
  tricord agents --service checkout
  tricord agents set checkout policy.yaml
  tricord agents rollout checkout 50
  tricord agents policies";

/// The headers of the columns, with the JSON pointers of their values.
const AGENT_COLUMNS: [(&str, &str); 9] = [
    ("service", "/service"),
    ("environment", "/environment"),
    ("instance", "/instance"),
    ("version", "/version"),
    ("status", "/status"),
    ("policy", "/policy"),
    ("revision", "/revision"),
    ("config", "/config_status"),
    ("last error", "/error"),
];
const POLICY_COLUMNS: [(&str, &str); 8] = [
    ("policy", "/name"),
    ("revision", "/revision"),
    ("state", "/state"),
    ("percent", "/spec/rollout/percent"),
    ("matched", "/agents/matched"),
    ("applied", "/agents/applied"),
    ("failed", "/agents/failed"),
    ("halt reason", "/halt/reason"),
];

/// Lists OpAMP agents, and manages the policies that configure agents and sampling rates
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct AgentsArguments {
    #[command(subcommand)]
    command: Option<AgentsCommand>,
    /// List only the agents of this service (service.name)
    #[arg(long)]
    service: Option<String>,
    /// List only the agents with this status
    #[arg(long, value_parser = ["healthy", "unhealthy", "silent", "disconnected"])]
    status: Option<String>,
    #[command(flatten)]
    options: RequestOptions,
}

#[derive(Debug, Subcommand)]
enum AgentsCommand {
    /// Lists the policies and the progress of their rollouts
    Policies(RequestOptions),
    /// Creates or replaces a policy
    Set {
        #[command(flatten)]
        policy: PolicyOptions,
        /// YAML or JSON file with the policy
        file: PathBuf,
        /// Roll out the content of a halted revision again
        #[arg(long)]
        retry: bool,
    },
    /// Sets the percentage of agents that get the current revision of a policy
    Rollout {
        #[command(flatten)]
        policy: PolicyOptions,
        /// Percentage, from 0 to 100
        percent: u8,
    },
    /// Halts the current revision of a policy, and returns its agents to the previous revision
    Rollback(PolicyOptions),
    /// Deletes a policy
    Delete(PolicyOptions),
}

#[derive(Debug, Args)]
struct RequestOptions {
    #[command(flatten)]
    client: ClientOptions,
    /// Print the JSON response
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct PolicyOptions {
    /// Name of the policy
    name: String,
    #[command(flatten)]
    options: RequestOptions,
}

impl PolicyOptions {
    fn endpoint(&self, suffix: &str) -> Result<String> {
        ensure!(!self.name.contains(['/', '\\', '?', '#', '%']), "invalid policy name {:?}", self.name);
        Ok(format!("agents/policies/{}{suffix}", self.name))
    }
}

/// Sends the request of a command, and prints the response.
pub(crate) async fn run(arguments: &AgentsArguments, overrides: &CliOverrides) -> Result<()> {
    let (mut params, mut body) = (Vec::new(), String::new());
    let (options, method, endpoint) = match &arguments.command {
        None => {
            params.extend(arguments.service.as_deref().map(|service| ("service", service)));
            params.extend(arguments.status.as_deref().map(|status| ("status", status)));
            (&arguments.options, Method::GET, format!("agents?limit={}", i32::MAX))
        }
        Some(AgentsCommand::Policies(options)) => (options, Method::GET, "agents/policies".to_owned()),
        Some(AgentsCommand::Set { policy, file, retry }) => {
            body = read_policy(file).with_context(|| file.display().to_string())?;
            (&policy.options, Method::PUT, policy.endpoint(&format!("?retry={retry}"))?)
        }
        Some(AgentsCommand::Rollout { policy, percent }) => {
            (&policy.options, Method::POST, policy.endpoint(&format!("/rollout?percent={percent}"))?)
        }
        Some(AgentsCommand::Rollback(policy)) => {
            (&policy.options, Method::POST, policy.endpoint("/rollback")?)
        }
        Some(AgentsCommand::Delete(policy)) => (&policy.options, Method::DELETE, policy.endpoint("")?),
    };
    let client = options.client.api_client(overrides)?;
    let response = parse_response(&client.send_prometheus(method, &endpoint, &params, body).await?)?;
    log_annotations(&[&response]);
    let data = &response["data"];
    table::print(&match &arguments.command {
        _ if options.json => format!("{response}\n"),
        None => render("agents", &AGENT_COLUMNS, items(&data["agents"])),
        Some(AgentsCommand::Policies(_)) => render("policies", &POLICY_COLUMNS, items(&data["policies"])),
        Some(AgentsCommand::Delete(policy)) => format!("Deleted policy {}.\n", policy.name),
        Some(_) => render("policies", &POLICY_COLUMNS[..4], std::slice::from_ref(data)),
    })
}

/// Converts a policy file to JSON.
fn read_policy(file: &Path) -> Result<String> {
    let policy: PolicySpec = tricord_yaml::from_str(&read_text(file)?)?;
    Ok(serde_json::to_string(&policy)?)
}

fn render(noun: &str, columns: &[(&str, &str)], objects: &[Value]) -> String {
    if objects.is_empty() {
        return format!("No {noun} found.\n");
    }
    let cell = |object: &Value, pointer: &str| match object.pointer(pointer) {
        Some(Value::Number(number)) => number.to_string(),
        value => value.map(text).unwrap_or_default(),
    };
    let (headers, pointers): (Vec<&str>, Vec<&str>) = columns.iter().copied().unzip();
    let rows: Vec<Vec<String>> =
        objects.iter().map(|object| pointers.iter().map(|pointer| cell(object, pointer)).collect()).collect();
    table::render(&headers, &rows)
}
