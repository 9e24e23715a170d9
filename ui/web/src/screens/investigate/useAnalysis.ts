// Runs the analyses of an investigation. They cover a fixed period, so a refresh does not repeat them.

import { useMemo, useState } from "react";
import {
  commonService,
  correlatePeriodParams,
  correlateRequest,
  serviceOriginParams,
} from "../../api/correlate";
import type { Cause, CausesReport, Change, CorrelateReport, ServiceId } from "../../api/generated";
import { serviceParams } from "../../api/serviceId";
import { type ApiQuery, useApiOnce } from "../../api/useApi";
import { parseDuration, type TimeRange } from "../../lib/time";
import { useEnvironment } from "../../state/session";
import { useRefreshTimeMs, useTimeRange } from "../../state/timeRange";
import { type Params, useChoiceParam, useParam } from "../../state/url";
import { baselineParams, chooseAnalysisEndMs, periodParams } from "./analysis";
import { useMeasuredIncident, withStatedFigures } from "./figures";
import type { AlertDetails } from "./useAlert";

export const WINDOWS = ["5m", "2m", "15m", "30m"] as const;

export interface Analysis {
  period: TimeRange;
  /** The service with the symptom. Without one, the whole system is analyzed. */
  service?: ServiceId;
  /** The changes on the service's call path, the suspected one first, and then the newest. */
  changes: Change[];
  topCause?: Cause;
  scope: ApiQuery<CorrelateReport>;
  causes: ApiQuery<CausesReport>;
}

function hasSettled({ response, error }: ApiQuery<unknown>): boolean {
  return response !== undefined || error !== undefined;
}

function usePeriod(alert: AlertDetails | undefined): TimeRange {
  const range = useTimeRange();
  const [openedMs] = useState(useRefreshTimeMs());
  const windowMs = parseDuration(useChoiceParam("window", WINDOWS)) ?? 0;
  const chosenMs = Number(useParam("at")) * 1000;
  const fixedRange = { ...range, endMs: range.isRelative ? Math.min(range.endMs, openedMs) : range.endMs };
  const isChosen = chosenMs > range.startMs && chosenMs <= range.endMs;
  const exactEndMs = isChosen ? chosenMs : chooseAnalysisEndMs(fixedRange, windowMs, alert?.episode);
  const endMs = Math.floor(exactEndMs / 1000) * 1000;
  return { startMs: endMs - windowMs, endMs };
}

/** Returns the baseline that the link of an incident has selected, if it precedes `period`. */
function useLinkedBaseline(period: TimeRange): Params | undefined {
  const start = Date.parse(useParam("baseline_start")) / 1000;
  const end = Date.parse(useParam("baseline_end")) / 1000;
  return start < end && end * 1000 <= period.startMs
    ? { baseline_start: start, baseline_end: end }
    : undefined;
}

/** Analyzes the service of `alert`, or `selected`, or else the whole system. */
export function useAnalysis(alert: AlertDetails | undefined, selected: ServiceId | undefined): Analysis {
  const [period, environment] = [usePeriod(alert), useEnvironment()];
  const baseline = useLinkedBaseline(period) ?? baselineParams(period, alert?.episode);
  const origin = selected ? serviceOriginParams(selected) : { alert: JSON.stringify(alert?.labels) };
  const hasSubject = alert !== undefined || selected !== undefined;
  const isReady = hasSubject && (alert?.queries.every(hasSettled) ?? true);
  const scopeParams = {
    ...origin,
    ...correlatePeriodParams(period),
    environment,
    signals: "metrics",
    limit: 1,
  };
  const scope = useApiOnce<CorrelateReport>(isReady ? correlateRequest(scopeParams) : undefined);
  const report = scope.error ? undefined : scope.response?.data;
  const service = report && (commonService(report.resources) ?? selected ?? alert?.active?.service);
  const analyzed = useApiOnce<CausesReport>(
    report || !hasSubject
      ? {
          path: "/api/v1/causes",
          params: {
            ...(service ? serviceParams(service) : { environment }),
            ...periodParams(period),
            ...baseline,
          },
        }
      : undefined,
  );

  const incident = useMeasuredIncident(period);
  const response = useMemo(
    () =>
      analyzed.response && {
        ...analyzed.response,
        data: withStatedFigures(analyzed.response.data, incident),
      },
    [analyzed.response, incident],
  );
  const causes = { ...analyzed, response };

  const topCause = causes.response?.data.causes[0];
  const suspect = topCause?.change;
  const others = (report?.changes ?? []).filter(
    ({ service, time }) => service !== suspect?.service || time !== suspect.time,
  );
  others.sort((a, b) => b.time - a.time);
  const changes = suspect ? [suspect, ...others] : others;
  return { period, service, changes, topCause, scope, causes };
}
