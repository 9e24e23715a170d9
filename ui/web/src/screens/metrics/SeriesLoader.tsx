// Loads the queries of one chart. Hooks cannot run in a loop, so each query renders the loader of the next one.

import { type ReactNode, useMemo } from "react";
import { earlierRange, useComparison } from "../../charts/comparison";
import { useTimeRange } from "../../state/timeRange";
import { useChoiceParam } from "../../state/url";
import { appendRows, type ChartQueries, type ChartRow } from "./chartRows";
import { panelParam } from "./panelParams";
import { type LoadedSeries, SERIES_LIMITS, SERIES_RANKS, useSeries } from "./useSeries";

const NO_ROWS: readonly ChartRow[] = [];

export interface ChartData {
  /** The result of each query. */
  results: readonly [LoadedSeries, ...LoadedSeries[]];
  /** The results of the earlier period, if there is a comparison. */
  earlierResults: readonly LoadedSeries[];
  rows: readonly ChartRow[];
}

interface SeriesLoaderProps {
  /** Memoize it. */
  chart: ChartQueries;
  /** The data of the previous queries. */
  loaded?: ChartData;
  children(data: ChartData): ReactNode;
}

export function SeriesLoader({ chart, loaded, children }: SeriesLoaderProps): ReactNode {
  const { language, queries, firstNumber } = chart;
  const position = loaded?.results.length ?? 0;
  const limit = Number(useChoiceParam(panelParam("series_limit", firstNumber - 1), SERIES_LIMITS));
  const rank = useChoiceParam(panelParam("series_rank", firstNumber - 1), SERIES_RANKS);
  const range = useTimeRange();
  const comparison = useComparison();

  const source = { language, query: queries[position] ?? "", range, limit };
  const current = useSeries(source, rank);
  const earlierSource = { ...source, range: comparison ? earlierRange(range, comparison) : range };
  const earlier = useSeries(earlierSource, rank, comparison !== undefined);

  const previous = loaded?.rows ?? NO_ROWS;
  const rows = useMemo(
    () =>
      appendRows(previous, chart, {
        position,
        comparison,
        current: current.legend.rows,
        earlier: earlier.legend.rows,
      }),
    [previous, chart, position, comparison, current.legend, earlier.legend],
  );

  const data: ChartData = {
    results: loaded ? [...loaded.results, current] : [current],
    earlierResults: comparison ? [...(loaded?.earlierResults ?? []), earlier] : [],
    rows,
  };
  return position + 1 < queries.length ? (
    <SeriesLoader chart={chart} loaded={data}>
      {children}
    </SeriesLoader>
  ) : (
    children(data)
  );
}
