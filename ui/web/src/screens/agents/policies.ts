// Agent policies, and their conversion to and from the fields of the policy form.

import type { AgentSelector, PolicyReport, PolicySpec } from "../../api/generated";
import { formatPercent } from "../../lib/format";
import { AGENTS_PATH } from "./agents";

export const POLICIES_PATH = `${AGENTS_PATH}/policies`;

/** The fields of the form, with the values for a new policy. */
export const NEW_POLICY_FIELDS = {
  name: "",
  priority: "0",
  service: "",
  environment: "",
  minVersion: "",
  maxVersion: "",
  body: "",
  contentType: "",
  fileName: "",
  rate: "",
  operations: "",
  percent: "100",
  maxFailures: "0",
  silenceTimeout: "2m",
  observationPeriod: "10m",
};

export type PolicyFields = typeof NEW_POLICY_FIELDS;

export function policyPath(name: string): string {
  return `${POLICIES_PATH}/${encodeURIComponent(name)}`;
}

export function describeSelector({ service, environment, min_version, max_version }: AgentSelector): string {
  const versions = [min_version && `≥ ${min_version}`, max_version && `< ${max_version}`]
    .filter(Boolean)
    .join(" and ");
  return `${service || "All services"}${environment ? ` in ${environment}` : ""}${versions && `, version ${versions}`}`;
}

export function describeContent({ config, sampling }: PolicySpec): string {
  return [config && "Configuration", sampling && `${formatPercent(sampling.rate)} sampling`]
    .filter(Boolean)
    .join(", ");
}

export function toPolicyFields({ name, spec }: Pick<PolicyReport, "name" | "spec">): PolicyFields {
  const { priority, selector, config, sampling, rollout } = spec;
  return {
    name,
    priority: String(priority),
    service: selector.service ?? "",
    environment: selector.environment ?? "",
    minVersion: selector.min_version ?? "",
    maxVersion: selector.max_version ?? "",
    body: config?.body ?? "",
    contentType: config?.content_type ?? "",
    fileName: config?.name ?? "",
    rate: String(sampling?.rate ?? ""),
    operations: Object.entries(sampling?.operations ?? {})
      .map((pair) => pair.join(" = "))
      .join("\n"),
    percent: String(rollout.percent),
    maxFailures: String(rollout.max_failures),
    silenceTimeout: rollout.silence_timeout,
    observationPeriod: rollout.observation_period,
  };
}

/** Splits `NAME = RATE` lines at their last equals sign. A line without one gets an empty rate. */
function splitOperations(text: string): [name: string, rate: string][] {
  const lines = text.split("\n").filter((line) => line.trim());
  return lines.map((line) => {
    const [, name = line, rate = ""] = /^(.+)=([^=]*)$/.exec(line) ?? [];
    return [name.trim(), rate];
  });
}

function isRate(text: string): boolean {
  return text.trim() !== "" && Number(text) >= 0 && Number(text) <= 1;
}

export function validatePercent(text: string): string | undefined {
  return /^(100|\d{1,2})$/.test(text.trim()) ? undefined : "Enter a whole number from 0 to 100.";
}

/** Returns a message for each invalid field. The server checks versions, durations and missing content. */
export function validatePolicy(fields: PolicyFields, takenNames: readonly string[]): Partial<PolicyFields> {
  const errors: Partial<PolicyFields> = { percent: validatePercent(fields.percent) };
  const operations = splitOperations(fields.operations);
  const invalid = operations.find(([, rate]) => !isRate(rate));
  // A browser would resolve the names `.` and `..` as path segments.
  if (!/^(?!\.\.?$)[\w.-]{1,64}$/.test(fields.name))
    errors.name = "Use 1 to 64 letters, digits, dots, dashes or underscores.";
  if (takenNames.includes(fields.name)) errors.name = "A policy with this name exists.";
  if (!/^-?\d+$/.test(fields.priority.trim())) errors.priority = "Enter a whole number.";
  if (!/^\d+$/.test(fields.maxFailures.trim())) errors.maxFailures = "Enter a whole number of agents.";
  if ((fields.rate || operations.length > 0) && !isRate(fields.rate))
    errors.rate = "Enter a number from 0 to 1.";
  if (invalid) errors.operations = `Write "${invalid[0]} = RATE", with a rate from 0 to 1.`;
  return errors;
}

/** Converts fields that passed `validatePolicy`. */
export function toPolicySpec(fields: PolicyFields): PolicySpec {
  const optional = (name: keyof PolicyFields): string | undefined => fields[name].trim() || undefined;
  const rates = splitOperations(fields.operations).map(([name, rate]) => [name, Number(rate)]);
  return {
    priority: Number(fields.priority),
    selector: {
      service: optional("service"),
      environment: optional("environment"),
      min_version: optional("minVersion"),
      max_version: optional("maxVersion"),
    },
    config: fields.body
      ? { body: fields.body, content_type: optional("contentType"), name: optional("fileName") }
      : undefined,
    sampling: fields.rate ? { rate: Number(fields.rate), operations: Object.fromEntries(rates) } : undefined,
    rollout: {
      percent: Number(fields.percent),
      max_failures: Number(fields.maxFailures),
      silence_timeout: fields.silenceTimeout.trim(),
      observation_period: fields.observationPeriod.trim(),
    },
  };
}
