// The symptom charts, with the threshold, the onset and the changes.

import { type ReactElement, useMemo } from "react";
import { LANGUAGE_SCREENS } from "../../api/series";
import { serviceLabels } from "../../api/serviceId";
import type { ApiQuery } from "../../api/useApi";
import { toChangeMarker } from "../../charts/changeMarkers";
import type { ChartMarker } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { Link } from "../../components/Link";
import { Panel, QueryPanel, QueryResult } from "../../components/Panel";
import { EmptyState, NoResults } from "../../components/status";
import { seriesColor } from "../../lib/colors";
import { formatLabels } from "../../lib/format";
import { openRelated } from "../../related/relatedLink";
import { useTimeRange } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import type { AlertDetails } from "./useAlert";
import type { Analysis } from "./useAnalysis";
import type { SymptomChart } from "./useSymptoms";

const CHART_HEIGHT = 232;

interface SymptomPanelsProps {
  charts: readonly SymptomChart[];
  alert: AlertDetails | undefined;
  analysis: Analysis;
}

export function SymptomPanels({ charts, alert, analysis }: SymptomPanelsProps): ReactElement {
  const { service, scope } = analysis;
  const [changes, onsetMs] = [scope.response?.data.changes, alert?.episode?.onsetMs];
  const markers = useMemo((): ChartMarker[] => {
    const onset =
      onsetMs === undefined ? [] : [{ timeMs: onsetMs, label: "Alert", color: "--error" } as const];
    return [...(changes ?? []).map(toChangeMarker), ...onset];
  }, [changes, onsetMs]);
  const origin = alert ? { alert: alert.labels } : { series: service ? serviceLabels(service) : {} };
  if (charts.length === 0) {
    return (
      <Panel title="Symptom">
        <QueryResult
          query={alert?.queries[1] ?? scope}
          supportingQueries={alert?.queries}
          skeletonHeight={CHART_HEIGHT}
        >
          {() => (
            <EmptyState title="Nothing to chart">
              {alert
                ? "No rule has the name of this alert."
                : service && "This service sends no spans. The evidence of a cause links to its metrics."}
            </EmptyState>
          )}
        </QueryResult>
      </Panel>
    );
  }
  return (
    <div className="columns">
      {charts.map((chart) => (
        <SymptomPanel
          key={chart.title}
          chart={chart}
          markers={markers}
          supportingQueries={alert?.queries}
          onPointAction={(timeMs) => openRelated({ ...origin, timeMs })}
        />
      ))}
    </div>
  );
}

interface SymptomPanelProps {
  chart: SymptomChart;
  markers: readonly ChartMarker[];
  supportingQueries: readonly ApiQuery<unknown>[] | undefined;
  onPointAction(timeMs: number): void;
}

function SymptomPanel({ chart, markers, supportingQueries, onPointAction }: SymptomPanelProps): ReactElement {
  const { title, language, query, color, series, result } = chart;
  const range = useTimeRange();
  const lines = useMemo(
    () =>
      series.map(({ labels, points }, index) => ({
        name: series.length > 1 ? formatLabels(labels) : title,
        color: color ?? seriesColor(index),
        points,
      })),
    [series, title, color],
  );
  return (
    <QueryPanel
      title={title}
      note={supportingQueries && <code title={query}>{query}</code>}
      actions={<Link href={() => screenHref(LANGUAGE_SCREENS[language], { q: query })}>Open query</Link>}
      query={result}
      supportingQueries={supportingQueries}
      skeletonHeight={CHART_HEIGHT}
    >
      {() =>
        lines.length === 0 ? (
          <NoResults title="No data in this time range" />
        ) : (
          <TimeChart
            label={title}
            series={lines}
            range={range}
            stepMs={chart.stepMs}
            height={CHART_HEIGHT}
            formatValue={chart.format}
            threshold={chart.threshold}
            markers={markers}
            onPointAction={(_, timeMs) => onPointAction(timeMs)}
          />
        )
      }
    </QueryPanel>
  );
}
