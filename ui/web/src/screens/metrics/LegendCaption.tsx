// The line above a legend. It states the labels that the legend omits, and offers the series that are not shown.

import type { ReactElement, ReactNode } from "react";
import { describeMissingPeriod, useComparison } from "../../charts/comparison";
import { Button } from "../../components/Button";
import { Select } from "../../components/inputs";
import { formatCount } from "../../lib/format";
import { describeLabels, type LegendRow } from "./legend";
import { setOption } from "./panelParams";
import type { ChartData } from "./SeriesLoader";
import type { GraphOverlays } from "./useOverlays";
import { SERIES_LIMITS, SERIES_RANKS } from "./useSeries";

const RANK_OPTIONS = SERIES_RANKS.map((value) => ({ value, label: `Series with the ${value} values` }));

interface LegendCaptionProps {
  data: ChartData;
  index: number;
  overlays: GraphOverlays;
  isGraph: boolean;
  isolated: LegendRow | undefined;
}

function describeLegend({ data, isGraph, isolated }: LegendCaptionProps): ReactNode {
  const [{ legend }] = data.results;
  if (isolated)
    return (
      <>
        Only <code title={isolated.key}>{describeLabels(isolated.labels)}</code>
      </>
    );
  const shared = describeLabels(legend.sharedLabels);
  if (data.results.length === 1 && Object.keys(legend.sharedLabels).length > 0)
    return (
      <>
        All series: <code title={shared}>{shared}</code>
      </>
    );
  if (!isGraph) return "Click a row for related data.";
  return data.rows.length > 1
    ? "Click a row to isolate its series."
    : "Drag to zoom, or click a point for related data.";
}

export function LegendCaption(props: LegendCaptionProps): ReactElement {
  const { data, index, overlays, isolated } = props;
  const series = data.results.find(({ isTruncated }) => isTruncated) ?? data.results[0];
  const comparison = useComparison();
  const lacksEarlierData = comparison && !data.rows.some(({ offsetMs }) => offsetMs);
  const hint = lacksEarlierData ? describeMissingPeriod(comparison) : overlays.hint;
  const isLoading = overlays.queries.some((query) => query.isLoading);
  const nextLimit = SERIES_LIMITS.find((limit) => Number(limit) > series.source.limit);
  return (
    <div className="metrics-caption row wrap secondary">
      <span className="fill truncate">{describeLegend(props)}</span>
      <span role="status" aria-busy={isLoading}>
        {isLoading ? "Loading…" : hint}
      </span>
      {isolated && (
        <Button variant="quiet" onPress={() => setOption("series", index, undefined)}>
          Show all series
        </Button>
      )}
      {series.rank && (
        <Select
          label="Series to show"
          options={RANK_OPTIONS}
          value={series.rank}
          onChange={(rank) => setOption("series_rank", index, rank)}
        />
      )}
      {series.isTruncated &&
        !series.rank &&
        !series.result.isLoading &&
        "These series could not be ranked, so outliers may be missing."}
      {series.isTruncated && !nextLimit && "Narrow or aggregate the query to see the other series."}
      {series.isTruncated && nextLimit && (
        <Button variant="quiet" onPress={() => setOption("series_limit", index, nextLimit)}>
          Show up to {formatCount(Number(nextLimit))} series
        </Button>
      )}
    </div>
  );
}
