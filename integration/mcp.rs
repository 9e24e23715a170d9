//! Tests of the MCP server, and a minimal client for them.

mod access;
mod python_client;
mod tools;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{HttpResponse, TestClient};

use crate::BINARY;

/// Calls tools at `/mcp`, with the protocol revision 2025-11-25.
pub(crate) struct McpClient {
    http: TestClient,
    headers: Vec<(&'static str, &'static str)>,
}

impl McpClient {
    pub(crate) fn new(http: TestClient, extra_headers: &[(&'static str, &'static str)]) -> Self {
        let mut headers = vec![
            ("Content-Type", "application/json"),
            ("Accept", "application/json, text/event-stream"),
            ("MCP-Protocol-Version", "2025-11-25"),
        ];
        headers.extend_from_slice(extra_headers);
        Self { http, headers }
    }

    async fn send(&self, tool: &str, arguments: Value) -> Result<HttpResponse> {
        let params = json!({"name": tool, "arguments": arguments});
        let request = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
        self.http.post("/mcp", &self.headers, request.to_string()).await
    }

    /// Returns the JSON that the tool returned, and fails unless its error flag is `is_error`.
    async fn call_expecting(&self, is_error: bool, tool: &str, arguments: Value) -> Result<Value> {
        let response = self.send(tool, arguments).await?.success()?.json()?;
        ensure!(response["result"]["isError"] == is_error, "{tool}: {response}");
        Ok(serde_json::from_str(response["result"]["content"][0]["text"].as_str().context("no text")?)?)
    }

    pub(crate) async fn call(&self, tool: &str, arguments: Value) -> Result<Value> {
        self.call_expecting(false, tool, arguments).await
    }

    pub(crate) async fn call_failing(&self, tool: &str, arguments: Value) -> Result<Value> {
        self.call_expecting(true, tool, arguments).await
    }
}

fn instant_query(query: &str) -> Value {
    json!({"language": "promql", "query": query, "instant": true})
}
