// Finds the owner and the runbook of a service in tag tables and resource attributes.

import type { ServiceId } from "../../api/generated";
import { useTags } from "../../api/tags";
import type { ApiQuery } from "../../api/useApi";
import { escapeRegex, quote } from "../../lib/escape";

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
function serviceSelector({ service, namespace, environment }: ServiceId): string {
  const scope = Object.entries({ service_namespace: namespace, deployment_environment_name: environment })
    .map(([label, value]) => (value ? `, ${label}=~${quote(`${escapeRegex(value)}|`)}` : ""))
    .join("");
  const job = `job=~${quote(`(${namespace ? escapeRegex(namespace) : ".+"}/)?${escapeRegex(service)}`)}`;
  const selectors = [
    `target_info{${job}${scope}}`,
    `up{${job}${scope}}`,
    `traces_spanmetrics_calls_total{service=${quote(service)}${scope}}`,
  ];
  return selectors.join(" or ");
}

export function useOwner(service: ServiceId | undefined, timeMs: number): Ownership {
  const instant = { startMs: timeMs, endMs: timeMs, stepMs: 1000 };
  const { getValues, query } = useTags(
    service && { language: "promql", query: serviceSelector(service), ...instant },
    [...OWNER_LABELS, ...RUNBOOK_LABELS],
  );
  const find = (names: readonly string[]): string | undefined => names.flatMap(getValues)[0];
  return { owner: find(OWNER_LABELS), runbook: find(RUNBOOK_LABELS), query };
}
