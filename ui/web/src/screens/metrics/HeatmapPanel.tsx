// The distribution of a histogram over time.

import { type ReactElement, type ReactNode, useMemo } from "react";
import { rangeQueryRequest } from "../../api/series";
import { useApi } from "../../api/useApi";
import { useChangeMarkers } from "../../charts/changeMarkers";
import { Heatmap } from "../../charts/Heatmap";
import { QueryPanel } from "../../components/Panel";
import { NoResults } from "../../components/status";
import { chooseStepMs } from "../../lib/time";
import { useElementSize } from "../../lib/useElementSize";
import { bucketQuery, type MetricSelector } from "../../query/promql";
import { observationFormatter } from "../../query/units";
import { useTimeRange } from "../../state/timeRange";
import { type HistogramSeries, toHeatmapRows } from "./buckets";

const MAX_COLUMNS = 120;
const COMPACT_HEIGHT = 280;

interface HeatmapPanelProps {
  title: string;
  selector: MetricSelector;
  isCompact: boolean;
  actions: ReactNode;
}

export function HeatmapPanel({ title, selector, isCompact, actions }: HeatmapPanelProps): ReactElement {
  const range = useTimeRange();
  const stepMs = chooseStepMs(range, MAX_COLUMNS);
  const query = bucketQuery(selector, stepMs);
  const buckets = useApi<{ result: HistogramSeries[] }>(rangeQueryRequest("promql", query, range, stepMs));
  const result = buckets.response?.data.result;
  const rows = useMemo(() => toHeatmapRows(result ?? []), [result]);
  const [ref, size] = useElementSize();
  const height = isCompact ? COMPACT_HEIGHT : size.height;
  const markers = useChangeMarkers(range);
  const formatValue = observationFormatter(selector.name);
  return (
    <QueryPanel
      title={title}
      note={<code title={query}>{query}</code>}
      query={buckets}
      actions={actions}
      className={buckets.error || isCompact ? "" : "fill metrics-panel"}
      skeletonHeight={COMPACT_HEIGHT}
    >
      {() =>
        rows.length === 0 ? (
          <NoResults title="No histogram buckets">
            The heatmap needs a classic or a native histogram with samples in this time range.
          </NoResults>
        ) : (
          <div ref={ref} className={isCompact ? "" : "fill"}>
            {height > 0 && (
              <Heatmap label="Heatmap" {...{ rows, range, stepMs, height, formatValue, markers }} />
            )}
          </div>
        )
      }
    </QueryPanel>
  );
}
