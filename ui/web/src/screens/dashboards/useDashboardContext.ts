// Loads what all panels of a dashboard share: the variables, the scrape interval and the markers.

import { useMemo, useRef } from "react";
import { useSearch } from "wouter/use-browser-location";
import { type ApiRequest, type ApiResponse, fetchApi } from "../../api/client";
import { useIncidents } from "../../api/incidents";
import { secondsParams, type VectorData } from "../../api/series";
import { useApi } from "../../api/useApi";
import { useChangeMarkers } from "../../charts/changeMarkers";
import type { ChartMarker } from "../../charts/chartTypes";
import { parseDuration, type TimeRange } from "../../lib/time";
import { useRefreshTimeMs, useTimeRange, useTimeZone } from "../../state/timeRange";
import { useParam } from "../../state/url";
import { toIncidentMarker } from "../incidents/incidents";
import { loadAnnotations } from "./data/annotations";
import type { Variables } from "./model/interpolate";
import { toSections } from "./model/layout";
import { annotationQuery, type DashboardJson } from "./model/schema";
import type { QueryContext } from "./model/targets";
import { CHANGED_PARAM, resolveVariables } from "./model/variables";

const RATE_METRIC = /([a-zA-Z_:][\w:]*)\s*(?:\{(?:[^}"]|"(?:[^"\\]|\\.)*")*\})?\s*\[\$\{?__rate_interval/g;
const MAX_PROBED_METRICS = 20;
const DEFAULT_SCRAPE_MS = 15_000;
const LONGEST_SCRAPE_MS = 60_000;
const PROBE_WINDOW_MS = 300_000;

export interface DashboardContext extends QueryContext {
  markers: readonly ChartMarker[];
  /** Whether the variables are being loaded again, so that their values may be outdated. */
  isLoading: boolean;
  warnings: string[];
}

/**
 * Measures the longest interval between the samples of the metrics that the dashboard takes rates of. A fixed default
 * would either empty the rates of OpenTelemetry's 60-second exports, or smooth those of 15-second scrapes.
 */
function useScrapeMs(dashboard: DashboardJson, { endMs }: TimeRange): number | undefined {
  const configuredMs = parseDuration(useParam("scrape") || String(dashboard.scrapeInterval));
  const query = useMemo(() => {
    const targets = toSections(dashboard).flatMap(({ panels }) =>
      panels.flatMap((panel) => panel.targets ?? []),
    );
    const names = targets.flatMap(({ expr }) =>
      [...String(expr).matchAll(RATE_METRIC)].map((match) => match[1]),
    );
    // A selector without a plain metric name cannot be measured. The result 0 selects the longest interval.
    const uses = targets.flatMap(({ expr }) => String(expr).match(/\[\$\{?__rate_interval/g) ?? []);
    if (names.length === 0) return uses.length > 0 ? "vector(0)" : "";

    // Dashboards group their metrics by source, so the sample is spread over all panels.
    const distinct = [...new Set(names)];
    const stride = Math.ceil(distinct.length / MAX_PROBED_METRICS);
    const counts = distinct
      .filter((_, index) => index % stride === 0)
      .map((name) => `max by (job) (count_over_time(${name}[${PROBE_WINDOW_MS}ms]))`)
      .map((count, index) => `label_replace(${count}, "metric", "${index}", "", "")`);
    return `min(${counts.join(" or ")})`;
  }, [dashboard]);

  const isProbed = !configuredMs && query !== "";
  const probe = useApi<VectorData>(
    isProbed ? { path: "/api/v1/query", params: { query, time: endMs / 1000 } } : undefined,
  );
  // Only the first probe is awaited. Waiting again after a failure would unmount the panels and an open panel form.
  const hasSettled = useRef(false);
  hasSettled.current ||= !!(probe.response || probe.error);

  if (!isProbed) return configuredMs || DEFAULT_SCRAPE_MS;
  if (!hasSettled.current) return undefined;

  const measuredMs = PROBE_WINDOW_MS / Number(probe.response?.data.result[0]?.value[1]);
  return [DEFAULT_SCRAPE_MS, 30_000].find((ms) => measuredMs < 1.4 * ms) ?? LONGEST_SCRAPE_MS;
}

function useMarkers(range: TimeRange): ChartMarker[] {
  const changes = useChangeMarkers(range);
  const incidents = useIncidents(secondsParams(range)).response?.data.incidents ?? [];
  // The list has a new identity on every render, which would render all panels again.
  const json = JSON.stringify(incidents.map(toIncidentMarker));
  return useMemo(() => [...changes, ...JSON.parse(json)], [changes, json]);
}

function useAnnotations(context: QueryContext | undefined): ApiResponse<ChartMarker[]> | undefined {
  const list = (context?.dashboard.annotations?.list ?? []).filter(
    (json) => json.enable && annotationQuery(json).expr,
  );
  const selections = [...(context?.variables.values() ?? [])].map(({ selected }) => selected);
  const key = list.length > 0 ? { path: "annotations", json: [list, selections, context?.range] } : undefined;
  return useApi(key, (_, options) => loadAnnotations(list, context as QueryContext, options)).response;
}

/** Returns undefined until the first values are known. */
export function useDashboardContext(dashboard: DashboardJson): DashboardContext | undefined {
  const range = useTimeRange();
  const scrapeMs = useScrapeMs(dashboard, range);
  const markers = useMarkers(range);
  const timeZone = useTimeZone();
  const nowMs = Math.ceil(useRefreshTimeMs() / 1000) * 1000;
  const search = new URLSearchParams(useSearch());

  // The variables take many requests, so this one is only the cache key.
  const selection = [...search].filter(([name]) => name.startsWith("var-") || name === CHANGED_PARAM);
  const key = {
    path: "variables",
    json: [dashboard.uid, dashboard.title, dashboard.templating, dashboard.__inputs, selection, range],
  };
  const { response, isLoading } = useApi<Variables>(key, async (_, options) => {
    const warnings: string[] = [];
    async function fetch<T>(request: ApiRequest): Promise<T> {
      const response = await fetchApi<T>(request, options);
      warnings.push(...response.warnings);
      return response.data;
    }
    return { data: await resolveVariables({ dashboard, range, search, fetch }), warnings, durationMs: 0 };
  });

  const annotations = useAnnotations(
    response && scrapeMs ? { dashboard, range, scrapeMs, variables: response.data } : undefined,
  );

  return useMemo(() => {
    if (!response || !scrapeMs) return undefined;
    return {
      dashboard,
      range,
      now: range.isRelative ? { timeMs: nowMs, timeZone } : undefined,
      scrapeMs,
      markers: [...markers, ...(annotations?.data ?? [])],
      isLoading,
      variables: response.data,
      warnings: [...response.warnings, ...(annotations?.warnings ?? [])],
    };
  }, [dashboard, range, nowMs, timeZone, scrapeMs, markers, isLoading, response, annotations]);
}
