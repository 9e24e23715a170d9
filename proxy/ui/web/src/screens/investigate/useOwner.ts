// Finds the owner and the runbook of a service in tag tables and resource attributes.

import type { ServiceId } from "../../api/serviceId";
import { type ApiQuery, useApiOnce } from "../../api/useApi";
import { escapeRegex, quote } from "../../lib/escape";
import type { Labels } from "../../lib/format";

/** In order of precedence. */
const OWNER_LABELS = ["tag_team", "tag_owner", "service_owner", "owner", "team"];
const RUNBOOK_LABELS = ["tag_runbook_url", "tag_runbook", "service_runbook_url", "runbook_url", "runbook"];

export interface Ownership {
  owner?: string;
  runbook?: string;
  /** The state of the lookup. */
  query: ApiQuery<unknown>;
}

/** Selects a few series of the service, to which the server joins the tags. */
function ownerQuery({ service, namespace, environment }: ServiceId): string {
  const scope = Object.entries({ service_namespace: namespace, deployment_environment_name: environment })
    .map(([label, value]) => (value ? `, ${label}=~${quote(`${escapeRegex(value)}|`)}` : ""))
    .join("");
  const job = `job=~${quote(`(${namespace ? escapeRegex(namespace) : ".+"}/)?${escapeRegex(service)}`)}`;
  const selectors = [
    `target_info{${job}${scope}}`,
    `up{${job}${scope}}`,
    `traces_spanmetrics_calls_total{service=${quote(service)}${scope}}`,
  ];
  return `group by (${[...OWNER_LABELS, ...RUNBOOK_LABELS].join(", ")}) (${selectors.join(" or ")})`;
}

export function useOwner(service: ServiceId | undefined, timeMs: number): Ownership {
  const query = useApiOnce<{ result: { metric: Labels }[] }>(
    service && { path: "/api/v1/query", params: { query: ownerQuery(service), time: timeMs / 1000 } },
  );
  const series = query.response?.data.result ?? [];
  const find = (names: readonly string[]): string | undefined =>
    names.flatMap((name) => series.flatMap(({ metric }) => metric[name] ?? []))[0];
  return { owner: find(OWNER_LABELS), runbook: find(RUNBOOK_LABELS), query };
}
