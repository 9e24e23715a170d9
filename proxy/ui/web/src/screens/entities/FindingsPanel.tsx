// The findings of some entities at the end of the selected time range.

import type { ReactElement } from "react";
import type { EntityId, Finding, InspectionReport } from "../../api/generated";
import { type ApiQuery, useApiOnce } from "../../api/useApi";
import { FindingList } from "../../components/FindingList";
import { QueryPanel } from "../../components/Panel";
import { formatDateTime, MINUTE_MS } from "../../lib/time";
import { useTimeRange, useTimeZone } from "../../state/timeRange";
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

export function FindingsPanel({ entities }: { entities: readonly EntityId[] }): ReactElement {
  const { query, findings, timeMs } = useFindings(entities);
  const timeZone = useTimeZone();
  const note = `${findings.length === 0 ? "None at" : "At"} ${formatDateTime(timeMs, timeZone)}`;
  return (
    <QueryPanel title="Findings" note={query.response && note} isFlush query={query} skeletonHeight={0}>
      {() => findings.length > 0 && <FindingList findings={findings} />}
    </QueryPanel>
  );
}
