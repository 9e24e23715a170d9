// The TraceQL queries for the requests of services, and their conversion to rate, error and latency series.
//
// The queries select the same spans as /api/v1/services, and use the spans' own times. Rates are served from
// roll-ups unless they need a service's namespace or environment. Precise latencies always read the spans.

import type { Entity, ServiceId, ServiceSummary } from "../../api/generated";
import type { SeriesPoint, TimeSeries } from "../../api/series";
import { escapeRegex, quote } from "../../lib/escape";
import type { Labels } from "../../lib/format";

export const SERVICE_NAME = "resource.service.name";
const NAMESPACE = "resource.service.namespace";
const ENVIRONMENT = "resource.deployment.environment.name";
const LEGACY_ENVIRONMENT = "resource.deployment.environment";
/** The attributes that tell services with the same name apart. */
export const IDENTITY_ATTRIBUTES = [SERVICE_NAME, NAMESPACE, ENVIRONMENT, LEGACY_ENVIRONMENT];

export interface TrafficSeries {
  rate: SeriesPoint[];
  errorRatio: SeriesPoint[];
  p95: SeriesPoint[];
}

export const NO_TRAFFIC: TrafficSeries = { rate: [], errorRatio: [], p95: [] };

export function hasSpans({ signals }: Partial<ServiceSummary>): boolean {
  return signals?.includes("traces") ?? false;
}

/** Returns the names that the spans of several services have. */
export function findSharedNames(services: readonly (ServiceId & Partial<ServiceSummary>)[]): Set<string> {
  const [seen, shared] = [new Set<string>(), new Set<string>()];
  for (const { service } of services.filter(hasSpans)) (seen.has(service) ? shared : seen).add(service);
  return shared;
}

/** Returns the condition for the spans of the named services, or undefined if there are none. */
export function namesCondition(names: readonly string[]): string | undefined {
  const pattern = [...new Set(names)].sort().map(escapeRegex).join("|");
  return names.length > 0 ? `${SERVICE_NAME} =~ ${quote(pattern)}` : undefined;
}

function equals(attribute: string, value?: string): string {
  return `${attribute} = ${value ? quote(value) : "nil"}`;
}

function environmentCondition(environment: string | undefined): string {
  const legacy = `${equals(ENVIRONMENT)} && ${equals(LEGACY_ENVIRONMENT, environment)}`;
  return environment ? `(${equals(ENVIRONMENT, environment)} || (${legacy}))` : legacy;
}

/** Returns the condition for the spans of one service. */
export function serviceCondition(id: ServiceId, isNameShared: boolean): string {
  const name = equals(SERVICE_NAME, id.service);
  if (!isNameShared) return name;
  return `${name} && ${equals(NAMESPACE, id.namespace)} && ${environmentCondition(id.environment)}`;
}

/** Returns the condition for the spans of all services, or of those in `environment` unless it is empty. */
export function allServicesCondition(environment: string): string {
  return environment ? environmentCondition(environment) : `${SERVICE_NAME} =~ ".+"`;
}

/** Excludes DeepFlow's captures if any of `services` has them. Roll-ups cannot serve the longer condition. */
export function excludeCaptures(condition: string, services: readonly Partial<ServiceSummary>[]): string {
  const hasCaptures = services.some(({ has_captures }) => has_captures);
  return hasCaptures ? `${condition} && !(resource.df.capture_info.signal_source != "OTel")` : condition;
}

/** Excludes the captures of `service` from an entity's search for example traces, which is a single conjunction. */
export function excludeCapturedExamples(entity: Entity, service: Partial<ServiceSummary>): Entity {
  const { examples } = entity;
  const condition = examples?.language === "traceql" && /^\{ (.+) \}$/s.exec(examples.query)?.[1];
  if (!condition) return entity;

  return { ...entity, examples: { ...examples, query: `{ ${excludeCaptures(condition, [service])} }` } };
}

/** Returns the query for the spans through which requests enter a service. */
function requestSpans(condition: string): string {
  return `{ ${condition} && (kind = server || kind = consumer || (nestedSetParent < 0 && kind != client && kind != producer)) }`;
}

export const PRECISE_HINT = ", precise=true";

export function trafficQueries(condition: string, groupBy: readonly string[]): { rate: string; p95: string } {
  const query = (metric: string, attributes: readonly string[], hints = ""): string =>
    `${requestSpans(condition)} | ${metric} by (${attributes.join(", ")}) with (exemplars=false${hints})`;
  return {
    rate: query("rate()", [...groupBy, "status"]),
    p95: query("quantile_over_time(duration, 0.95)", groupBy, PRECISE_HINT),
  };
}

/** Returns a label of a TraceQL series. The server reports a missing attribute as `nil`. */
export function groupValue(labels: Labels, attribute: string): string | undefined {
  return labels[attribute] === "nil" ? undefined : labels[attribute];
}

export function toServiceId(labels: Labels): ServiceId {
  return {
    service: labels[SERVICE_NAME] ?? "",
    namespace: groupValue(labels, NAMESPACE),
    environment: groupValue(labels, ENVIRONMENT) ?? groupValue(labels, LEGACY_ENVIRONMENT),
  };
}

interface TrafficStep {
  rate: number;
  errorRate: number;
  p95?: number;
}

/** Combines the results of `trafficQueries` for each key. Steps without requests have no ratio or latency. */
export function groupTraffic(
  results: { rate: readonly TimeSeries[]; p95: readonly TimeSeries[] },
  toKey: (labels: Labels) => string,
  endMs: number,
): Map<string, TrafficSeries> {
  const groups = new Map<string, Map<number, TrafficStep>>();
  for (const { labels, points } of results.rate) {
    const steps = groups.get(toKey(labels)) ?? new Map<number, TrafficStep>();
    groups.set(toKey(labels), steps);
    for (const [timeMs, value] of points) {
      const { rate = 0, errorRate = 0 } = steps.get(timeMs) ?? {};
      steps.set(timeMs, {
        rate: rate + value,
        errorRate: errorRate + (labels.status === "error" ? value : 0),
      });
    }
  }
  for (const { labels, points } of results.p95) {
    const steps = groups.get(toKey(labels));
    for (const [timeMs, value] of points) {
      const step = steps?.get(timeMs);
      // Quantiles cannot be merged, so a service with several groups shows the slowest.
      if (step && value > 0) step.p95 = Math.max(step.p95 ?? 0, value);
    }
  }
  return new Map([...groups].map(([key, steps]) => [key, toTrafficSeries([...steps], endMs)]));
}

function toTrafficSeries(allSteps: readonly [number, TrafficStep][], endMs: number): TrafficSeries {
  // The step that is still in progress would look like a drop in traffic. Only a new service shows it.
  const complete = allSteps.filter(([timeMs]) => timeMs <= endMs);
  const steps = complete.some(([, { rate }]) => rate > 0) ? complete : allSteps;
  const series = (read: (step: TrafficStep) => number | undefined): SeriesPoint[] =>
    steps.flatMap(([timeMs, step]): SeriesPoint[] => {
      const value = read(step);
      return value === undefined ? [] : [[Math.min(timeMs, endMs), value]];
    });
  return {
    rate: series(({ rate }) => rate),
    errorRatio: series(({ rate, errorRate }) => (rate > 0 ? errorRate / rate : undefined)),
    p95: series(({ p95 }) => p95),
  };
}
