// Loads the charts that show the symptom: an alert's expression, or the error ratio and latency of a service.

import { useMemo } from "react";
import { useServices } from "../../api/catalog";
import type { ServiceId } from "../../api/generated";
import { type RangeQueryData, rangeQueryRequest, type TimeSeries, toTimeSeries } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import type { ColorToken } from "../../lib/colors";
import { chooseStepMs } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { ERRORS, LATENCY } from "../services/measures";
import {
  excludeCaptures,
  hasSpans,
  SERVICE_NAME,
  serviceCondition,
  trafficQueries,
} from "../services/traffic";
import { useTraffic } from "../services/useTraffic";
import { type Symptom, selectAlertSeries, toSymptom } from "./symptom";
import type { AlertDetails } from "./useAlert";

const ALERT_POINTS = 240;
/** Ratios and quantiles of spans are noisy in short steps. */
const SERVICE_POINTS = 60;
const MIN_STEP_MS = 15_000;
const SYMPTOM_MEASURES = [ERRORS, LATENCY];

export interface SymptomChart extends Symptom {
  title: string;
  stepMs: number;
  color?: ColorToken;
  series: readonly TimeSeries[];
  result: ApiQuery<RangeQueryData>;
}

function useAlertChart(alert: AlertDetails | undefined): SymptomChart | undefined {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, ALERT_POINTS, MIN_STEP_MS);
  const [labels, rule] = [alert?.labels, alert?.rule];
  const symptom = rule && toSymptom(rule);
  const result = useApi<RangeQueryData>(
    symptom && rangeQueryRequest(symptom.language, symptom.query, range, stepMs),
  );
  const data = result.response?.data;
  const series = useMemo(
    () => (data && labels && rule ? selectAlertSeries(toTimeSeries(data), labels, rule) : []),
    [data, labels, rule],
  );
  return symptom && { ...symptom, title: "Symptom", stepMs, series, result };
}

function useServiceCharts(service: ServiceId | undefined): SymptomChart[] {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, SERVICE_POINTS, MIN_STEP_MS);
  const catalog = useServices(service && range).response?.data.services ?? [];
  const entries = catalog.filter((entry) => entry.service === service?.service);
  const isScoped = Boolean(service?.namespace || service?.environment);
  const mayHaveSpans = entries.length === 0 || entries.some(hasSpans);
  const condition =
    service && mayHaveSpans ? excludeCaptures(serviceCondition(service, isScoped), entries) : undefined;
  const { rate, p95, byService } = useTraffic(condition, [SERVICE_NAME], stepMs);
  const series = useMemo(
    () =>
      SYMPTOM_MEASURES.map((measure) =>
        [...byService.values()].map((traffic) => ({ labels: {}, points: traffic[measure.series] })),
      ),
    [byService],
  );
  if (!condition) return [];
  const queries = trafficQueries(condition, [SERVICE_NAME]);
  return SYMPTOM_MEASURES.map((measure, index) => ({
    language: "traceql",
    stepMs,
    title: measure.title,
    color: measure.color,
    format: measure.format,
    series: series[index] ?? [],
    ...(measure === LATENCY ? { query: queries.p95, result: p95 } : { query: queries.rate, result: rate }),
  }));
}

/** An alert whose rule no longer exists gets the charts of its service. */
export function useSymptoms(alert: AlertDetails | undefined, service: ServiceId | undefined): SymptomChart[] {
  const alertChart = useAlertChart(alert);
  const serviceCharts = useServiceCharts(alertChart ? undefined : service);
  return alertChart ? [alertChart] : serviceCharts;
}
