// Describes SLOs, and converts between their definitions and the fields of their form.

import type { Slo, SloDefinition, SloStatus } from "../../api/generated";
import type { Tone } from "../../components/status";
import { formatElapsed, parseDuration } from "../../lib/time";

export const SLOS_PATH = "/api/v1/slos";
const MAX_SUGGESTED_NAME_LENGTH = 60;
/** The share of the period from which the data counts as complete. The first and the last step can lack events. */
const MIN_COMPLETE_SHARE = 0.98;

export const NEW_SLO_FIELDS = {
  /** An empty name stands for the suggested name. */
  name: "",
  source: "service" as "service" | "promql",
  description: "",
  objective: "99.9",
  period: "30d",
  service: "",
  namespace: "",
  environment: "",
  endpoint: "",
  latency_threshold: "",
  bad_query: "",
  total_query: "",
};

export type SloFields = typeof NEW_SLO_FIELDS;

export function sloPath(name: string): string {
  return `${SLOS_PATH}/${encodeURIComponent(name)}`;
}

export function isBurningFast({ status }: Pick<Slo, "status">): boolean {
  return !!status?.burn_rates.some(({ is_exceeded, severity }) => is_exceeded && severity === "critical");
}

/** A higher `urgency` needs attention sooner. */
export function sloHealth({ status }: Slo): { label: string; tone: Tone; urgency: number } {
  if (!status) return { label: "Unknown", tone: "warning", urgency: 1 };

  const exceeded = status.burn_rates.filter(({ is_exceeded }) => is_exceeded);
  if (isBurningFast({ status })) return { label: "Fast burn", tone: "error", urgency: 4 };
  if (status.budget_remaining < 0) return { label: "Missed", tone: "error", urgency: 3 };
  if (exceeded.length > 0) return { label: "Slow burn", tone: "warning", urgency: 2 };
  if (status.total === 0) return { label: "No events", tone: "neutral", urgency: 1 };
  if (status.compliance === undefined) return { label: "Unknown", tone: "warning", urgency: 1 };
  return { label: "Met", tone: "ok", urgency: 0 };
}

/** Formats a percentage with three decimals, rounded down so that a missed objective never looks met. */
export function formatCompliance(percent: number): string {
  return `${Math.floor(percent * 1000 + 1e-6) / 1000}%`;
}

/** Formats the remaining share of a budget, which can be far below zero. */
export function formatBudget(share: number): string {
  return `${(share * 100).toLocaleString("en-US", { maximumFractionDigits: Math.abs(share) > 1 ? 0 : 1 })}%`;
}

/** Returns the time that the figures cover, which is less than the period if the data starts later or ends earlier. */
export function describeCoverage(status: Pick<SloStatus, "covered" | "period">, period: string): string {
  const { covered } = status;
  if (!covered) return `No data in the last ${period}`;

  const seconds = covered.end - covered.start;
  const isComplete = seconds >= MIN_COMPLETE_SHARE * (status.period.end - status.period.start);
  return isComplete
    ? `In the last ${period}`
    : `From ${formatElapsed(seconds * 1000)} of data, not the full ${period}`;
}

/** Returns a text such as `checkout POST /pay within 300ms`. */
export function describeScope({ service, endpoint, latency_threshold, bad_query }: SloDefinition): string {
  if (bad_query) return service ? `PromQL for ${service}` : "PromQL";
  return [service, endpoint, latency_threshold && `within ${latency_threshold}`].filter(Boolean).join(" ");
}

export function toSloFields({ name, definition }: Slo): SloFields {
  const source = definition.bad_query ? "promql" : "service";
  const { objective, latency_threshold } = definition;
  return {
    ...NEW_SLO_FIELDS,
    ...definition,
    name,
    source,
    objective: String(objective),
    latency_threshold: latency_threshold ?? "",
  };
}

export function toSloDefinition(fields: SloFields): SloDefinition {
  const read = (name: keyof SloFields): string | undefined => fields[name].trim() || undefined;
  const events =
    fields.source === "promql"
      ? { bad_query: read("bad_query"), total_query: read("total_query") }
      : { endpoint: read("endpoint"), latency_threshold: read("latency_threshold") };
  return {
    description: read("description"),
    objective: Number(fields.objective),
    period: fields.period.trim(),
    service: read("service"),
    namespace: read("namespace"),
    environment: read("environment"),
    ...events,
  };
}

/** Returns an unused name such as `checkout-post-pay-availability`. */
export function suggestName(fields: SloFields, takenNames: readonly string[]): string {
  const { service, endpoint, latency_threshold } = toSloDefinition(fields);
  const words = `${service ?? ""} ${endpoint ?? ""}`.toLowerCase().match(/[a-z0-9]+/g) ?? [];
  const suffix = latency_threshold ? "latency" : "availability";
  const base = [...words, suffix].join("-").slice(0, MAX_SUGGESTED_NAME_LENGTH);

  let name = base;
  for (let number = 2; takenNames.includes(name); number++) name = `${base}-${number}`;
  return name;
}

/** Returns the error of each invalid field. The server checks the remaining rules. */
export function validateSlo(
  fields: SloFields,
  takenNames: readonly string[],
): Partial<Record<keyof SloFields, string>> {
  const errors: Partial<Record<keyof SloFields, string>> = {};
  const { objective, period = "", service, latency_threshold } = toSloDefinition(fields);

  if (takenNames.includes(fields.name.trim())) errors.name = "An SLO with this name exists.";
  if (!/^([a-z\d][\w.-]*)?$/i.test(fields.name.trim()))
    errors.name = "Use letters, digits, -, _ and ., and start with a letter or digit.";
  if (!(objective > 1 && objective < 100)) errors.objective = "Enter a percentage above 1 and below 100.";
  if (!parseDuration(period)) errors.period = "Enter a duration from 1d to 90d.";
  if (fields.source === "service" && !service) errors.service = "Enter a service.";
  if (latency_threshold && !/^([\d.]+[a-zµ]+)+$/.test(latency_threshold))
    errors.latency_threshold = "Enter a duration such as 300ms.";
  for (const name of ["bad_query", "total_query"] as const) {
    if (!fields[name].includes("$window")) errors[name] = "Enter a query that contains $window.";
  }
  return errors;
}
