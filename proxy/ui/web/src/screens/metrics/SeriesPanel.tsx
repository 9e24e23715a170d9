// The result of a metric query in any language, as a graph with its legend, a table or a heatmap.

import { ChartColumn } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import type { RangeQueryData, RangeQueryLanguage } from "../../api/series";
import { useChangeMarkers } from "../../charts/changeMarkers";
import { TimeChart } from "../../charts/TimeChart";
import { Button, Toggle } from "../../components/Button";
import { SegmentedControl } from "../../components/inputs";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, NoResults } from "../../components/status";
import { useElementSize } from "../../lib/useElementSize";
import { findHistogram, findSelectors } from "../../query/promql";
import { inferUnit, unitFormatter } from "../../query/units";
import { openRelated } from "../../related/relatedLink";
import { useChoiceParam, useParam } from "../../state/url";
import { HeatmapPanel } from "./HeatmapPanel";
import { LegendCaption } from "./LegendCaption";
import { LegendTable } from "./LegendTable";
import { findService, type LegendRow } from "./legend";
import { panelParam, setOption } from "./panelParams";
import { type GraphOverlays, isObservationQuery, useOverlays } from "./useOverlays";
import { type LoadedSeries, SERIES_LIMITS, SERIES_RANKS, type SeriesSource, useSeries } from "./useSeries";
import "./metrics.css";

const VIEWS = [
  { value: "graph", label: "Graph" },
  { value: "table", label: "Table" },
  { value: "heatmap", label: "Heatmap" },
] as const;
const SIZES = {
  full: { chart: 360, legend: undefined, table: undefined },
  compact: { chart: 200, legend: 154, table: 322 },
};

interface SeriesPanelProps {
  language: RangeQueryLanguage;
  query: string;
  /** The position among several panels, each of which has its own URL parameters. */
  index?: number;
  /** Leaves room for other panels, instead of taking the remaining height of the screen. */
  isCompact?: boolean;
  /** Further controls in the header. */
  actions?: ReactNode;
}

function hasOnlyHistograms(data: RangeQueryData | undefined): boolean {
  return !!data && "result" in data && data.result.length > 0 && data.result.every(({ values }) => !values);
}

export function SeriesPanel({
  language,
  query,
  index = 0,
  isCompact = false,
  actions,
}: SeriesPanelProps): ReactElement {
  const limit = Number(useChoiceParam(panelParam("series_limit", index), SERIES_LIMITS));
  const rank = useChoiceParam(panelParam("series_rank", index), SERIES_RANKS);
  const series = useSeries(language, query, limit, rank);
  const isNative = hasOnlyHistograms(series.result.response?.data);
  const histogram =
    language === "promql" ? (isNative ? findSelectors(query)[0] : findHistogram(query)) : undefined;
  const views = VIEWS.filter(({ value }) => value !== "heatmap" || histogram);
  const chosen = useParam(panelParam("chart", index));
  const view = views.find(({ value }) => value === chosen)?.value ?? "graph";
  const viewControl = (
    <SegmentedControl
      label="View"
      options={views}
      value={view}
      onChange={(value) => setOption("chart", index, value)}
    />
  );
  const title = isCompact ? `Query ${index + 1}` : "Result";
  if (view === "heatmap" && histogram) {
    return <HeatmapPanel title={title} selector={histogram} isCompact={isCompact} actions={viewControl} />;
  }
  return (
    <ValuesPanel {...{ title, series, index, isCompact, actions, viewControl }} isGraph={view === "graph"} />
  );
}

interface ValuesPanelProps {
  title: string;
  series: LoadedSeries;
  index: number;
  isCompact: boolean;
  isGraph: boolean;
  actions: ReactNode;
  viewControl: ReactNode;
}

/** The graph and the table, which show the same response. */
function ValuesPanel({ title, actions, viewControl, ...props }: ValuesPanelProps): ReactElement {
  const { series, index, isCompact, isGraph } = props;
  const { source, result, legend } = series;
  const isolatedKey = useParam(panelParam("series", index));
  const isolated = isGraph ? legend.rows.find(({ key }) => key === isolatedKey) : undefined;
  const shown = useMemo(() => (isolated ? [isolated] : legend.rows), [isolated, legend]);
  const [options, toggles] = useOverlayToggles(source.query, index, isGraph && source.language === "promql");
  const overlays = useOverlays(source, shown, options);
  const hasValues = legend.rows.some(({ points }) => points.length > 0);
  return (
    <QueryPanel
      title={title}
      note={hasValues && series.summary}
      className={isCompact || result.error ? "" : "fill metrics-panel"}
      isFlush
      query={result}
      supportingQueries={overlays.queries}
      skeletonHeight={SIZES[isCompact ? "compact" : "full"].chart}
      actions={
        <>
          {hasValues && actions}
          {hasValues && toggles}
          {viewControl}
        </>
      }
    >
      {(data) =>
        hasValues ? (
          <Values {...props} {...{ isolated, shown, overlays }} />
        ) : (
          <NoValues data={data} index={index} />
        )
      }
    </QueryPanel>
  );
}

interface ValuesProps extends Omit<ValuesPanelProps, "title" | "actions" | "viewControl"> {
  isolated: LegendRow | undefined;
  shown: readonly LegendRow[];
  overlays: GraphOverlays;
}

function Values({ series, index, isCompact, isGraph, isolated, shown, overlays }: ValuesProps): ReactElement {
  const { source, legend } = series;
  const { language, query, range, stepMs } = source;
  const sizes = SIZES[isCompact ? "compact" : "full"];
  const formatValue = unitFormatter(inferUnit(language, query));
  const [graphRef, graphSize] = useElementSize();
  const markers = useChangeMarkers(range);
  const toggleIsolated = (row: LegendRow): void =>
    setOption("series", index, row === isolated ? undefined : row.key);
  return (
    <>
      {isGraph && (
        <div ref={graphRef} className="metrics-graph" style={{ flexBasis: sizes.chart }}>
          {graphSize.height > 0 && (
            <TimeChart
              label="Graph"
              series={shown}
              height={graphSize.height}
              onPointAction={(row, timeMs) => openRelatedData(source, shown[row], timeMs)}
              {...{ range, stepMs, formatValue, markers, dots: overlays.dots, band: overlays.band }}
            />
          )}
        </div>
      )}
      <LegendCaption {...{ series, index, overlays, isGraph, isolated }} />
      <LegendTable
        {...{ legend, formatValue, isolated }}
        sortParam={panelParam("series_sort", index)}
        hasLabelColumns={!isGraph}
        maxHeight={isGraph ? sizes.legend : sizes.table}
        onRowAction={isGraph ? toggleIsolated : (row) => openRelatedData(source, row, row.points.at(-1)?.[0])}
      />
    </>
  );
}

function useOverlayToggles(
  query: string,
  index: number,
  isAvailable: boolean,
): [{ hasExemplars: boolean; hasUsualRange: boolean }, ReactNode] {
  const exemplars = useParam(panelParam("exemplars", index));
  const usual = useParam(panelParam("usual", index));
  const hasExemplars = isAvailable && (exemplars ? exemplars === "on" : isObservationQuery(query));
  const hasUsualRange = isAvailable && usual === "on";
  const toggles = isAvailable && (
    <>
      <Toggle
        isSelected={hasExemplars}
        onChange={(isOn) => setOption("exemplars", index, isOn ? "on" : "off")}
      >
        Exemplars
      </Toggle>
      <Toggle
        isSelected={hasUsualRange}
        onChange={(isOn) => setOption("usual", index, isOn ? "on" : undefined)}
      >
        Show usual range
      </Toggle>
    </>
  );
  return [{ hasExemplars, hasUsualRange }, toggles];
}

function openRelatedData(
  { language, query }: SeriesSource,
  row: LegendRow | undefined,
  timeMs?: number,
): void {
  // An aggregation drops the labels that the query matches, although they still describe its result.
  const matched =
    language === "traceql" ? {} : findSelectors(query).find(({ labels }) => Object.keys(labels)[0])?.labels;
  const labels = { ...matched, ...row?.labels };
  const service = language === "traceql" && findService(labels);
  openRelated(
    language === "logql" ? { log: labels, timeMs } : { series: service ? { service } : labels, timeMs },
  );
}

function NoValues({ data, index }: { data: RangeQueryData; index: number }): ReactElement {
  if (!hasOnlyHistograms(data))
    return <NoResults title="No data">The query returned no series in this time range.</NoResults>;
  const action = <Button onPress={() => setOption("chart", index, "heatmap")}>Show heatmap</Button>;
  return (
    <EmptyState icon={ChartColumn} title="The result has native histograms" action={action}>
      To draw lines, use <code>histogram_quantile</code> or <code>histogram_count</code>.
    </EmptyState>
  );
}
