// The result of metric queries in any language, as a graph with its legend, a table or a heatmap.

import { ChartColumn, Download, Maximize2 } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo, useState } from "react";
import type { RangeQueryData, RangeQueryLanguage } from "../../api/series";
import { ComparisonSelect } from "../../charts/comparison";
import { toSeriesTable } from "../../charts/seriesTable";
import { Button, IconButton, Toggle } from "../../components/Button";
import { SegmentedControl } from "../../components/inputs";
import { ModalDialog } from "../../components/Overlay";
import { QueryPanel, QueryResult } from "../../components/Panel";
import { EmptyState, NoResults } from "../../components/status";
import { downloadCsv } from "../../lib/browser";
import { findHistogram, findSelectors } from "../../query/promql";
import { useTimeZone } from "../../state/timeRange";
import { useParam } from "../../state/url";
import { OtherRequests } from "../dashboards/edit/otherRequests";
import { HeatmapPanel } from "./HeatmapPanel";
import { type PanelOption, panelParam, setOption } from "./panelParams";
import { type ChartData, SeriesLoader } from "./SeriesLoader";
import { SeriesValues, SIZES } from "./SeriesValues";
import { isObservationQuery, useOverlays } from "./useOverlays";
import "./metrics.css";

const VIEWS = [
  { value: "graph", label: "Graph" },
  { value: "table", label: "Table" },
  { value: "heatmap", label: "Heatmap" },
] as const;

interface SeriesPanelProps {
  language: RangeQueryLanguage;
  query: string;
  /** Further queries in the same chart. Exemplars and the usual range apply only to the first query. */
  otherQueries?: readonly string[];
  /** The position of `query` among those of the screen. Each panel has its own URL parameters. */
  index?: number;
  /** Leaves room for other panels, instead of taking the remaining height of the screen. */
  isCompact?: boolean;
}

interface ResultProps {
  data: ChartData;
  index: number;
  isCompact: boolean;
}

function hasOnlyHistograms(data: RangeQueryData | undefined): boolean {
  return !!data && "result" in data && data.result.length > 0 && data.result.every(({ values }) => !values);
}

export function SeriesPanel(props: SeriesPanelProps): ReactElement {
  const { language, query, otherQueries = [], index = 0, isCompact = false } = props;
  // The list has a new identity on every render, which would draw the chart again.
  const json = JSON.stringify([query, ...otherQueries]);
  const chart = useMemo(
    () => ({ language, queries: JSON.parse(json), firstNumber: index + 1 }),
    [language, json, index],
  );

  return (
    <SeriesLoader chart={chart}>{(data) => <ResultPanel {...{ data, index, isCompact }} />}</SeriesLoader>
  );
}

function ResultPanel(props: ResultProps): ReactElement {
  const { data, index, isCompact } = props;
  const [{ source, result }, ...others] = data.results;
  const { language, query } = source;
  const isNative = hasOnlyHistograms(result.response?.data);
  const canBeHeatmap = language === "promql" && others.length === 0;
  const histogram = canBeHeatmap && (isNative ? findSelectors(query)[0] : findHistogram(query));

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

  const numbers = data.results.map((_, position) => index + position + 1).join(", ");
  const title = isCompact ? `${others.length > 0 ? "Queries" : "Query"} ${numbers}` : "Result";
  if (view === "heatmap" && histogram) {
    return <HeatmapPanel title={title} selector={histogram} isCompact={isCompact} actions={viewControl} />;
  }

  return (
    <OtherRequests value={others.flatMap((other) => other.result.request ?? [])}>
      <ValuesPanel {...props} {...{ title, viewControl }} isGraph={view === "graph"} />
    </OtherRequests>
  );
}

/** The graph and the table, which show the same responses. */
function ValuesPanel(
  props: ResultProps & { title: string; isGraph: boolean; viewControl: ReactNode },
): ReactElement {
  const { data, index, isCompact, isGraph, title, viewControl } = props;
  const { rows, results, earlierResults } = data;
  const [{ source, result }, ...others] = results;
  const [isFullScreen, setIsFullScreen] = useState(false);
  const timeZone = useTimeZone();

  const isolatedKey = useParam(panelParam("series", index));
  const isolated = isGraph ? rows.find((row) => row.isolationKey === isolatedKey) : undefined;
  const shown = useMemo(
    () => (isolated ? rows.filter((row) => row.isolationKey === isolated.isolationKey) : rows),
    [isolated, rows],
  );

  const canOverlay = isGraph && source.language === "promql";
  const exemplars = useParam(panelParam("exemplars", index));
  const usual = useParam(panelParam("usual", index));
  const hasExemplars = canOverlay && (exemplars ? exemplars === "on" : isObservationQuery(source.query));
  const ownRows = useMemo(
    () => shown.filter((row) => row.query === source.query && !row.offsetMs),
    [shown, source.query],
  );
  const overlays = useOverlays(source, ownRows, {
    hasExemplars,
    hasUsualRange: canOverlay && usual === "on",
  });

  const hasValues = rows.some(({ points }) => points.length > 0);
  const supportingQueries = [
    ...[...others, ...earlierResults].map((other) => other.result),
    ...overlays.queries,
  ];
  const values = {
    data,
    index,
    isGraph,
    isolated,
    shown,
    overlays: { ...overlays, queries: supportingQueries },
  };
  const closeFullScreen = (): void => setIsFullScreen(false);

  const actions = (
    <>
      <ComparisonSelect />
      {hasValues && isGraph && (
        <>
          <OptionToggle option="stack" index={index} label="Stack" />
          <OptionToggle option="log_scale" index={index} label="Log scale" />
        </>
      )}
      {hasValues && canOverlay && (
        <>
          <Toggle
            isSelected={hasExemplars}
            onChange={(isOn) => setOption("exemplars", index, isOn ? "on" : "off")}
          >
            Exemplars
          </Toggle>
          <OptionToggle option="usual" index={index} label="Show usual range" />
        </>
      )}
      {viewControl}
      <span className="metrics-icons">
        <IconButton
          icon={Download}
          label="Download CSV"
          isDisabled={!hasValues}
          onPress={() => downloadCsv("metrics", toSeriesTable(shown, timeZone))}
        />
        <IconButton
          icon={Maximize2}
          label="Full screen"
          isDisabled={!hasValues}
          onPress={() => setIsFullScreen(true)}
        />
      </span>
    </>
  );
  return (
    <>
      <QueryPanel
        {...{ title, actions, supportingQueries }}
        note={hasValues && results.map(({ summary }) => summary).join(" + ")}
        className={`metrics-result ${isCompact || result.error ? "" : "fill metrics-panel"}`}
        isFlush
        query={result}
        skeletonHeight={SIZES[isCompact ? "compact" : "full"].chart}
      >
        {(response) =>
          hasValues ? (
            <SeriesValues {...values} isCompact={isCompact} />
          ) : (
            <NoValues data={response} index={index} />
          )
        }
      </QueryPanel>
      {isFullScreen && (
        <ModalDialog title={title} isFullScreen onClose={closeFullScreen}>
          <QueryResult query={result} supportingQueries={supportingQueries}>
            {() => <SeriesValues {...values} isCompact={false} onOpenRelated={closeFullScreen} />}
          </QueryResult>
        </ModalDialog>
      )}
    </>
  );
}

function OptionToggle({
  option,
  index,
  label,
}: {
  option: PanelOption;
  index: number;
  label: string;
}): ReactElement {
  const isSelected = useParam(panelParam(option, index)) === "on";
  return (
    <Toggle isSelected={isSelected} onChange={(isOn) => setOption(option, index, isOn ? "on" : undefined)}>
      {label}
    </Toggle>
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
