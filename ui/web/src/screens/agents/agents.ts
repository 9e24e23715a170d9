// The order and filters of the agent list.

import type { AgentReport } from "../../api/generated";

export const AGENTS_PATH = "/api/v1/agents";
/** The health states in the order of the list. */
export const AGENT_STATUSES = ["unhealthy", "silent", "healthy", "disconnected"] as const;
export const CONFIG_STATUSES = ["failed", "pending", "applied", "none"] as const;

/** Lists agents with problems first, and otherwise keeps the server's order. */
export function sortAgents(agents: readonly AgentReport[]): AgentReport[] {
  const rank = ({ status, config_status, error }: AgentReport): number =>
    status !== "disconnected" && (error || config_status === "failed") ? -1 : AGENT_STATUSES.indexOf(status);
  return agents.toSorted((a, b) => rank(a) - rank(b));
}

/** Returns the agents that contain every word of `text`, and have `configStatus` unless it is empty. */
export function filterAgents(
  agents: readonly AgentReport[],
  text: string,
  configStatus: string,
): AgentReport[] {
  const words = text.toLowerCase().split(/\s+/);
  return agents.filter(({ uid, service, environment, instance, host, version, error, config_status }) => {
    const searchText = [instance || uid, service, environment, host, version, error].join("\n").toLowerCase();
    return (
      (!configStatus || config_status === configStatus) && words.every((word) => searchText.includes(word))
    );
  });
}
