// The findings of some entities at the end of the selected time range.

import type { ReactElement } from "react";
import type { EntityId, EntityMetric, Finding, InspectionReport } from "../../api/generated";
import { type ApiQuery, useApiOnce } from "../../api/useApi";
import { isHigh } from "../../components/EntityMetricValue";
import { FindingList } from "../../components/FindingList";
import { QueryPanel } from "../../components/Panel";
import { formatDateTime, MINUTE_MS } from "../../lib/time";
import { useTimeRange, useTimeZone } from "../../state/timeRange";
import { describeHighUsage } from "../overview/layers";
import { entityKey } from "./entities";

/** Loads the findings of `entities`. All callers on a screen share one request. */
export function useFindings(entities: readonly EntityId[]): {
  query: ApiQuery<InspectionReport>;
  findings: Finding[];
  timeMs: number;
} {
  const { endMs, isRelative } = useTimeRange();
  // An inspection checks the whole tenant, so a refresh repeats it only once a minute.
  const timeMs = isRelative ? Math.floor(endMs / MINUTE_MS) * MINUTE_MS : endMs;
  const query = useApiOnce<InspectionReport>({ path: "/api/v1/inspect", params: { time: timeMs / 1000 } });

  const keys = new Set(entities.map(entityKey));
  const findings = query.response?.data.findings.filter(({ entity }) => keys.has(entityKey(entity))) ?? [];
  return { query, findings, timeMs };
}

interface FindingsPanelProps {
  entities: readonly EntityId[];
  /** A high value is listed even without a finding, as on the overview. */
  metrics: readonly EntityMetric[];
}

export function FindingsPanel({ entities, metrics }: FindingsPanelProps): ReactElement {
  const { query, findings: inspected, timeMs } = useFindings(entities);
  const problems = inspected.filter(({ severity }) => severity !== "info");
  const highUsage = metrics
    .filter((metric) => isHigh(metric) && !problems.some(({ check }) => check === metric.title))
    .map((metric) => ({ severity: "warning" as const, summary: describeHighUsage(metric), evidence: [] }));
  const findings = [...problems, ...highUsage, ...inspected.filter(({ severity }) => severity === "info")];

  const timeZone = useTimeZone();
  const note = `${findings.length === 0 ? "None at" : "At"} ${formatDateTime(timeMs, timeZone)}`;
  return (
    <QueryPanel title="Findings" note={query.response && note} isFlush query={query} skeletonHeight={0}>
      {() => findings.length > 0 && <FindingList findings={findings} />}
    </QueryPanel>
  );
}
