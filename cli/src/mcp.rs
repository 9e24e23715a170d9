//! `tricord mcp`: serves the MCP tools on stdin and stdout, with the data of a running server.

use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use clap::Args;
use tricord_mcp::{ApiBackend, ApiResponse, Error, McpServer, UiAddress};

use crate::ServerConfig;
use crate::client::{ApiClient, ClientOptions};

const EXAMPLES: &str = "\
An MCP client starts this command. Clients that support Streamable HTTP can use the server's /mcp route instead.

Examples:
  tricord mcp
  tricord mcp --url https://tricord.example.com --tenant shop --token-file ~/.config/tricord/token";

/// Serves read-only tools to an AI agent, with the Model Context Protocol (MCP) on stdin and stdout
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct McpArguments {
    #[command(flatten)]
    client: ClientOptions,
}

/// Serves the tools until the client closes stdin.
pub async fn run(arguments: &McpArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let client = arguments.client.api_client(overrides)?;
    let tenant = arguments.client.tenant().unwrap_or_default().to_owned();
    let ui = UiAddress { base_url: client.display_url(), tenant };
    Ok(McpServer::new(Arc::new(RemoteBackend(client)), ui).serve_stdio().await?)
}

/// Sends the requests of the tools to the server at `--url`.
struct RemoteBackend(ApiClient);

#[async_trait]
impl ApiBackend for RemoteBackend {
    async fn get(&self, path_and_query: &str) -> Result<ApiResponse, Error> {
        let mut http =
            self.0.get_raw(path_and_query).await.map_err(|error| Error::Transport(format!("{error:#}")))?;
        let mut response = ApiResponse::new(http.status(), http.headers().clone());
        while let Some(chunk) = http.chunk().await.map_err(read_error)? {
            response.append(&chunk)?;
        }
        Ok(response)
    }
}

fn read_error(error: reqwest::Error) -> Error {
    Error::Transport(format!("cannot read the response body: {}", error.without_url()))
}
