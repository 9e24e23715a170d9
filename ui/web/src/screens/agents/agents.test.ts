// Tests the agent list and the conversion and validation of the policy form.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { AgentReport, PolicySpec } from "../../api/generated";
import { filterAgents, sortAgents } from "./agents";
import {
  describeSelector,
  NEW_POLICY_FIELDS,
  type PolicyFields,
  toPolicyFields,
  toPolicySpec,
  validatePolicy,
} from "./policies";

const SPEC: PolicySpec = {
  priority: -1,
  selector: { service: "cart", environment: "prod", min_version: "1.2", max_version: "2" },
  config: { body: "  level: debug\n", content_type: "text/yaml", name: "agent.yaml" },
  sampling: { rate: 0, operations: { "GET /items?page=1": 1e-7, checkout: 1 } },
  rollout: { percent: 0, max_failures: 2, silence_timeout: "1m", observation_period: "1h" },
};

function agent(uid: string, fields: Partial<AgentReport> = {}): AgentReport {
  const identity = { uid, service: "cart", environment: "", instance: "", host: "", version: "1.0" };
  const config = { policy: null, revision: null, config_status: "none", error: "" } as const;
  return { ...identity, ...config, last_seen_ms: 0, status: "healthy", ...fields };
}

test("agents with problems come first, and filters combine", () => {
  const agents = sortAgents([
    agent("gone", { status: "disconnected", error: "shutting down" }),
    agent("fine"),
    agent("quiet", { status: "silent", version: "2.0" }),
    agent("broken", { config_status: "failed", version: "2.0" }),
  ]);
  const find = (text: string, status = ""): string[] =>
    filterAgents(agents, text, status).map(({ uid }) => uid);
  assert.deepEqual(find(""), ["broken", "quiet", "fine", "gone"]);
  assert.deepEqual(find("2.0 CART"), ["broken", "quiet"]);
  assert.deepEqual(find("2.0", "none"), ["quiet"]);
});

test("the form preserves every field of a policy, and omits empty sections", () => {
  assert.deepEqual(toPolicySpec(toPolicyFields({ name: "cart", spec: SPEC })), SPEC);
  const { selector, config, sampling } = toPolicySpec({ ...NEW_POLICY_FIELDS, service: " " });
  assert.equal(JSON.stringify({ selector, config, sampling }), '{"selector":{}}');
});

test("each invalid field is reported", () => {
  const cases: [Partial<PolicyFields>, string][] = [
    [{}, ""],
    [{ name: "taken" }, "name"],
    [{ name: ".." }, "name"],
    [{ percent: "" }, "percent"],
    [{ percent: "101" }, "percent"],
    [{ priority: "high", maxFailures: "-1" }, "priority,maxFailures"],
    [{ rate: "25" }, "rate"],
    [{ rate: " " }, "rate"],
    [{ rate: "" }, "rate"],
    [{ operations: "checkout =" }, "operations"],
  ];
  for (const [changes, expected] of cases) {
    const errors = validatePolicy({ ...toPolicyFields({ name: "cart", spec: SPEC }), ...changes }, ["taken"]);
    const names = Object.entries(errors).flatMap(([name, message]) => (message ? name : []));
    assert.equal(names.join(), expected, JSON.stringify(changes));
  }
});

test("a selector is described in words", () => {
  assert.deepEqual([{}, SPEC.selector].map(describeSelector), [
    "All services",
    "cart in prod, version ≥ 1.2 and < 2",
  ]);
});
