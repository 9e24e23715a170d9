//! `tricord agents`: lists OpAMP agents and manages their policies.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use tricord_api::client::{ApiRequest, parse_parameter};
use tricord_api::routes::agents;
use tricord_api::types::agents::{
    AgentListParams, AgentReport, PolicyReport, PolicySpec, PutPolicyParams, RolloutParams,
};
use tricord_config_file::read_text;

use crate::ServerConfig;
use crate::client::{ClientOptions, HttpResponse};
use crate::table::{self, escape_control_chars, variant_name};

const EXAMPLES: &str = "\
Examples:
  tricord agents --service checkout
  tricord agents set checkout policy.yaml
  tricord agents rollout checkout 50
  tricord agents policies";

const AGENT_HEADERS: [&str; 9] =
    ["service", "environment", "instance", "version", "status", "policy", "revision", "config", "last error"];
const POLICY_HEADERS: [&str; 8] =
    ["policy", "revision", "state", "percent", "matched", "applied", "failed", "halt reason"];

/// Lists OpAMP agents, and manages the policies that configure agents and sampling rates
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub struct AgentsArguments {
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
    async fn call<R: DeserializeOwned>(
        &self,
        request: ApiRequest<R>,
        overrides: &dyn ServerConfig,
    ) -> Result<(R, HttpResponse)> {
        ensure!(!self.name.contains(['/', '\\', '?', '#', '%']), "invalid policy name {:?}", self.name);
        self.options.client.api_client(overrides)?.call(request.with_segment(&self.name)?).await
    }
}

/// Sends the request of a command, and prints the response.
pub async fn run(arguments: &AgentsArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let (policy, request) = match &arguments.command {
        None => return list_agents(arguments, overrides).await,
        Some(AgentsCommand::Policies(options)) => return list_policies(options, overrides).await,
        Some(AgentsCommand::Delete(policy)) => {
            let (_, response) = policy.call(agents::DELETE_POLICY.request(&()), overrides).await?;
            return response.print(policy.options.json, format!("Deleted policy {}.\n", policy.name));
        }
        Some(AgentsCommand::Set { policy, file, retry }) => {
            let body = read_policy(file).with_context(|| file.display().to_string())?;
            let request = agents::PUT_POLICY.request(&PutPolicyParams { retry: retry.to_string() });
            (policy, request.with_body("application/json", body.into()))
        }
        Some(AgentsCommand::Rollout { policy, percent }) => {
            (policy, agents::ROLL_OUT.request(&RolloutParams { percent: Some(u64::from(*percent)) }))
        }
        Some(AgentsCommand::Rollback(policy)) => (policy, agents::ROLL_BACK.request(&())),
    };

    let (report, response) = policy.call(request, overrides).await?;
    response.print(policy.options.json, render("policies", &POLICY_HEADERS[..4], vec![policy_row(report)]))
}

async fn list_agents(arguments: &AgentsArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let params = AgentListParams {
        service: arguments.service.clone().unwrap_or_default(),
        status: parse_parameter("status", arguments.status.as_deref())?,
        limit: Some(i32::MAX as u64),
        ..AgentListParams::default()
    };
    let client = arguments.options.client.api_client(overrides)?;
    let (list, response) = client.call(agents::LIST_AGENTS.request(&params)).await?;

    let rows = list.agents.into_iter().map(agent_row).collect();
    response.print(arguments.options.json, render("agents", &AGENT_HEADERS, rows))
}

async fn list_policies(options: &RequestOptions, overrides: &dyn ServerConfig) -> Result<()> {
    let client = options.client.api_client(overrides)?;
    let (list, response) = client.call(agents::LIST_POLICIES.request(&())).await?;

    let rows = list.policies.into_iter().map(policy_row).collect();
    response.print(options.json, render("policies", &POLICY_HEADERS, rows))
}

/// Converts a policy file to JSON.
fn read_policy(file: &Path) -> Result<String> {
    let policy: PolicySpec = tricord_yaml::from_str(&read_text(file)?)?;
    Ok(serde_json::to_string(&policy)?)
}

fn agent_row(agent: AgentReport) -> Vec<String> {
    vec![
        agent.identity.service,
        agent.identity.environment,
        agent.identity.instance,
        agent.identity.version,
        variant_name(&agent.status),
        agent.policy.unwrap_or_default(),
        agent.revision.map(|revision| revision.to_string()).unwrap_or_default(),
        variant_name(&agent.config_status),
        agent.error,
    ]
}

fn policy_row(policy: PolicyReport) -> Vec<String> {
    let counts = policy.agents.map(|progress| [progress.matched, progress.applied, progress.failed]);
    let percent = policy.spec.rollout.percent.to_string();

    let mut row = vec![policy.name, policy.revision.to_string(), variant_name(&policy.state), percent];
    row.extend(counts.map(|counts| counts.map(|count| count.to_string())).unwrap_or_default());
    row.push(policy.halt.map(|halt| halt.reason).unwrap_or_default());
    row
}

/// Renders a table that is safe to print. Cells without a header are omitted.
fn render(noun: &str, headers: &[&str], mut rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return format!("No {noun} found.\n");
    }

    for cell in rows.iter_mut().flatten() {
        *cell = escape_control_chars(cell);
    }
    table::render(headers, &rows)
}
