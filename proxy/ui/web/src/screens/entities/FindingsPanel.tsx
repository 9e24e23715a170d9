// The findings of some entities at the end of the selected time range.

import type { ReactElement } from "react";
import type { EntityId, InspectionReport } from "../../api/generated";
import { useApiOnce } from "../../api/useApi";
import { FindingList } from "../../components/FindingList";
import { QueryPanel } from "../../components/Panel";
import { formatDateTime, MINUTE_MS } from "../../lib/time";
import { useTimeRange, useTimeZone } from "../../state/timeRange";
import { entityKey } from "./entities";

export function FindingsPanel({ entities }: { entities: readonly EntityId[] }): ReactElement {
  const { endMs, isRelative } = useTimeRange();
  const timeZone = useTimeZone();
  // An inspection checks the whole tenant, so a refresh repeats it only once a minute.
  const timeMs = isRelative ? Math.floor(endMs / MINUTE_MS) * MINUTE_MS : endMs;
  const query = useApiOnce<InspectionReport>({ path: "/api/v1/inspect", params: { time: timeMs / 1000 } });

  const keys = new Set(entities.map(entityKey));
  const findings = query.response?.data.findings.filter(({ entity }) => keys.has(entityKey(entity))) ?? [];
  const note = `${findings.length === 0 ? "None at" : "At"} ${formatDateTime(timeMs, timeZone)}`;
  return (
    <QueryPanel title="Findings" note={query.response && note} isFlush query={query} skeletonHeight={0}>
      {() => findings.length > 0 && <FindingList findings={findings} />}
    </QueryPanel>
  );
}
