"""Investigates an incident with the official MCP client, and prints the findings as JSON.

usage: mcp_incident.py MODE URL
       mcp_incident.py MODE COMMAND ARGUMENT...

MODE is `auto` for the newest protocol revision, or `legacy` for the initialize handshake. A URL selects
Streamable HTTP, and a command selects stdio. The script knows nothing about the incident: it takes the
arguments of each call from earlier results.
"""

import asyncio
import json
import sys
from typing import Any

from mcp import Client, StdioServerParameters
from mcp.types import TextContent

Json = dict[str, Any]


class ToolCaller:
    """Calls tools, and records the size of each result."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.result_bytes: list[int] = []

    async def call(self, tool: str, **arguments: object) -> Json:
        """Returns the `data` of a successful call."""
        result = await self.client.call_tool(tool, arguments)
        (content,) = result.content
        if result.is_error or not isinstance(content, TextContent):
            raise RuntimeError(f"{tool} failed for {arguments}: {content}")
        # The test shows stderr if the script fails.
        print(tool, arguments, content.text, file=sys.stderr)
        self.result_bytes.append(len(content.text.encode()))
        data: Json = json.loads(content.text)["data"]
        return data


async def investigate(tools: ToolCaller) -> Json:
    """Follows the most unhealthy service to its cause, the affected requests and an error line."""
    overview = await tools.call("overview")
    symptom = overview["unhealthy_services"][0]["service"]

    cause = (await tools.call("find_root_cause", service=symptom))["causes"][0]

    comparison = await tools.call(
        "compare",
        language="traceql",
        selection="{ status = error }",
        baseline=f"{{ resource.service.name = {json.dumps(cause['service'])} && kind = server }}",
    )
    findings = comparison["findings"]

    found = await tools.call("query", language="traceql", query=findings[0]["query"])
    # The logs of the newest trace may still be in transit.
    trace_id = found["traces"][-1]["trace_id"]

    related = await tools.call("correlate", trace_id=trace_id, signals="logs")
    # Lines with trace context and lines that only contain the ID are separate neighbors.
    lines = [
        line
        for neighbor in related["neighbors"]
        if neighbor["relation"] == "trace"
        for line in neighbor.get("examples", [])
    ]
    return {
        "firing_alerts": sum(a["state"] == "firing" for a in overview["alerts"]),
        "service": cause["service"],
        "version": cause["change"]["version"],
        "common_values": [finding["value"] for finding in findings],
        "log": next(line for line in lines if line["service"] == cause["service"]),
    }


async def main(mode: str, target: str, *arguments: str) -> None:
    is_url = target.startswith("http://")
    command = StdioServerParameters(command=target, args=list(arguments))
    server = target if is_url else command
    async with Client(server, mode=mode, read_timeout_seconds=120) as client:
        listing = await client.list_tools()
        tools = ToolCaller(client)
        report = await investigate(tools)
        report["protocol"] = client.protocol_version
        report["result_bytes"] = tools.result_bytes
        report["read_only_tools"] = sum(
            bool(tool.annotations and tool.annotations.read_only_hint)
            for tool in listing.tools
        )
    print(json.dumps(report))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
