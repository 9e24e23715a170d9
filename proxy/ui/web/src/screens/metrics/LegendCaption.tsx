// The line above a legend. It states the labels that the legend omits, and offers the series that are not shown.

import type { ReactElement, ReactNode } from "react";
import { Button } from "../../components/Button";
import { Select } from "../../components/inputs";
import { formatCount } from "../../lib/format";
import { describeLabels, type LegendRow } from "./legend";
import { setOption } from "./panelParams";
import type { GraphOverlays } from "./useOverlays";
import { type LoadedSeries, SERIES_LIMITS, SERIES_RANKS } from "./useSeries";

const RANK_OPTIONS = SERIES_RANKS.map((value) => ({ value, label: `Series with the ${value} values` }));

interface LegendCaptionProps {
  series: LoadedSeries;
  index: number;
  overlays: GraphOverlays;
  isGraph: boolean;
  isolated: LegendRow | undefined;
}

function describeLegend({ series: { legend }, isGraph, isolated }: LegendCaptionProps): ReactNode {
  if (isolated)
    return (
      <>
        Only <code title={isolated.key}>{describeLabels(isolated.labels)}</code>
      </>
    );
  const shared = describeLabels(legend.sharedLabels);
  if (Object.keys(legend.sharedLabels).length > 0)
    return (
      <>
        All series: <code title={shared}>{shared}</code>
      </>
    );
  if (!isGraph) return "Click a row for related data.";
  return legend.rows.length > 1
    ? "Click a row to isolate its series."
    : "Drag to zoom, or click a point for related data.";
}

export function LegendCaption(props: LegendCaptionProps): ReactElement {
  const { series, index, overlays, isolated } = props;
  const isLoading = overlays.queries.some((query) => query.isLoading);
  const nextLimit = SERIES_LIMITS.find((limit) => Number(limit) > series.source.limit);
  return (
    <div className="metrics-caption row wrap secondary">
      <span className="fill truncate">{describeLegend(props)}</span>
      <span role="status" aria-busy={isLoading}>
        {isLoading ? "Loading…" : overlays.hint}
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
