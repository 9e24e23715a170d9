// Finds out which signals a tenant has ever sent, regardless of the selected time range.

import { useResources } from "../../api/catalog";
import type { Signal } from "../../api/generated";
import { metricNamesRequest } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useRefreshTimeMs } from "../../state/timeRange";
import { SAMPLE_METRIC } from "./snippets";

/** Data may be this far in the future. */
const MAX_CLOCK_SKEW_SECONDS = 600;

export interface StoredSignal {
  query: ApiQuery<unknown>;
  /** The name of a metric, or of a service with the signal. It is undefined if the signal has no data. */
  example: string | undefined;
}

export type StoredSignals = Record<Signal, StoredSignal>;

/** Returns the `start` and `end` parameters that cover all stored data. */
export function useAllTimeParams(): { start: number; end: number } {
  return { start: 1, end: Math.ceil(useRefreshTimeMs() / 1000) + MAX_CLOCK_SKEW_SECONDS };
}

export function useStoredSignals(isEnabled: boolean): StoredSignals {
  const params = useAllTimeParams();
  const metrics = useApi<string[]>(isEnabled ? metricNamesRequest(params) : undefined);
  const logs = useApi<string[] | { status: string }>(
    isEnabled ? { path: "/loki/api/v1/label/service_name/values", params } : undefined,
  );
  const catalog = useResources(isEnabled ? params : undefined);
  const [names, streams] = [metrics.response?.data, logs.response?.data];
  function findInCatalog(signal: Signal): StoredSignal {
    const resource = catalog.response?.data.resources.find(({ signals }) => signals.includes(signal));
    return { query: catalog, example: resource && (resource.service ?? "") };
  }
  return {
    metrics: { query: metrics, example: names?.includes(SAMPLE_METRIC) ? SAMPLE_METRIC : names?.[0] },
    logs: { query: logs, example: Array.isArray(streams) ? streams[0] : undefined },
    traces: findInCatalog("traces"),
    profiles: findInCatalog("profiles"),
  };
}

/** Returns true only if complete responses show that there is no data. */
export function isTenantEmpty(signals: StoredSignals): boolean {
  return Object.values(signals).every(
    ({ query, example }) =>
      example === undefined && !query.isLoading && query.response?.warnings.length === 0,
  );
}
