// Charts of the harm of an incident: the requests of its services, or else its main evidence.

import { type ReactElement, type ReactNode, useMemo } from "react";
import { useServices } from "../../api/catalog";
import type { CauseEvidence, Incident } from "../../api/generated";
import { type RangeQueryData, type RangeQueryLanguage, rangeQueryRequest } from "../../api/series";
import { serviceKey } from "../../api/serviceId";
import { type ApiQuery, useApi } from "../../api/useApi";
import { toChangeMarker } from "../../charts/changeMarkers";
import type { ChartSeries } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { QueryPanel } from "../../components/Panel";
import { serviceColor } from "../../lib/colors";
import { capitalize, type ValueFormatter } from "../../lib/format";
import { chooseStepMs, formatElapsed, type TimeRange } from "../../lib/time";
import { inferUnit, unitFormatter } from "../../query/units";
import { rangeParams } from "../../state/timeRange";
import { openHref } from "../../state/url";
import { toChartSeries } from "../entities/chartSeries";
import { toServiceId } from "../entities/entities";
import { evidenceMetricQuery } from "../investigate/analysis";
import { ERRORS, LATENCY, type Measure } from "../services/measures";
import { excludeCaptures, SERVICE_NAME, serviceCondition } from "../services/traffic";
import { type TrafficResult, useTraffic } from "../services/useTraffic";
import { incidentOnset } from "./incidents";
import { investigateIncidentHref } from "./investigateLink";

const CHART_HEIGHT = 180;
const CHART_POINTS = 60;
/** Ratios and quantiles of spans are noisy in shorter steps. */
const MIN_STEP_MS = 60_000;
const MAX_SERVICES = 5;
const MAX_SERIES = 20;

interface HarmProps {
  incident: Incident;
  range: TimeRange;
}

export function HarmPanels(props: HarmProps): ReactNode {
  const { cause, affected } = props.incident;
  const usable = cause.evidence.filter(({ kind, query }) => query && kind !== "change");
  const evidence = usable.find(({ kind }) => kind === "impact") ?? usable[0];
  if (!evidence || evidence.language === "pyroscope") return null;

  // The error ratio omits failures that spans do not mark as errors, such as rejected requests.
  const hasErrors = evidence.query.includes("status = error");
  const isSlow = affected.some(({ added_seconds }) => added_seconds > 0);
  const measures = [hasErrors && ERRORS, isSlow && LATENCY].filter((measure) => measure !== false);
  const isInSpans = evidence.language === "traceql" && affected.length > 0 && measures.length > 0;

  if (isInSpans) return <RequestPanels {...props} measures={measures} />;
  return <EvidencePanel {...props} evidence={evidence} language={evidence.language} />;
}

/** Charts the blamed service, and the services with affected endpoints. */
function RequestPanels({ measures, ...props }: HarmProps & { measures: readonly Measure[] }): ReactElement {
  const { incident, range } = props;
  const { entity } = incident.cause;
  const ids = [...(entity.kind === "service" ? [toServiceId(entity)] : []), ...incident.affected];
  const services = [...new Map(ids.map((id) => [id.service, id])).values()].slice(0, MAX_SERVICES);
  const conditions = services.map(
    (id) => `(${serviceCondition(id, Boolean(id.namespace || id.environment))})`,
  );

  const catalog = useServices(range, { environment: "" }).response?.data.services ?? [];
  const entries = catalog.filter((entry) => services.some((id) => id.service === entry.service));
  const condition = excludeCaptures(`(${conditions.join(" || ")})`, entries);

  const stepMs = chooseStepMs(range, CHART_POINTS, MIN_STEP_MS);
  const hasLatency = measures.includes(LATENCY);
  const traffic = useTraffic(condition, [SERVICE_NAME], stepMs, { range, hasLatency });
  const names = services.map(({ service }) => service);

  return (
    <div className="columns">
      {measures.map((measure) => (
        <MeasurePanel key={measure.series} {...props} {...{ measure, traffic, names, stepMs }} />
      ))}
    </div>
  );
}

interface MeasurePanelProps extends HarmProps {
  measure: Measure;
  traffic: TrafficResult;
  names: readonly string[];
  stepMs: number;
}

function MeasurePanel({ measure, traffic, names, ...props }: MeasurePanelProps): ReactElement {
  const { byService } = traffic;
  // The names have a new identity whenever the incident reloads, which would redraw the chart.
  const json = JSON.stringify(names);
  const series = useMemo(
    () =>
      JSON.parse(json).map((service: string) => ({
        name: service,
        color: serviceColor(service),
        points: byService.get(serviceKey({ service }))?.[measure.series] ?? [],
      })),
    [json, byService, measure],
  );

  const query = measure === LATENCY ? traffic.p95 : traffic.rate;
  return (
    <HarmPanel
      {...props}
      {...{ query, series }}
      title={measure.title}
      note={`Per ${formatElapsed(props.stepMs)}`}
      formatValue={measure.format}
    />
  );
}

function EvidencePanel(
  props: HarmProps & { evidence: CauseEvidence; language: RangeQueryLanguage },
): ReactElement {
  const { incident, range, evidence, language } = props;
  const stepMs = chooseStepMs(range, CHART_POINTS, MIN_STEP_MS);
  const text = evidenceMetricQuery(evidence, stepMs);
  const query = useApi<RangeQueryData>(rangeQueryRequest(language, text, range, stepMs));

  const isSearch = text !== evidence.query;
  const counted = `Matching ${language === "logql" ? "log lines" : "spans"} per ${formatElapsed(stepMs)}`;
  const title = isSearch ? counted : capitalize(incident.cause.check ?? incident.cause.symptom);
  const data = query.response?.data;
  const series = useMemo(() => toChartSeries(data, title).slice(0, MAX_SERIES), [data, title]);

  const formatValue = unitFormatter(inferUnit(language, text));
  const kind = isSearch ? "bars" : "lines";
  return <HarmPanel {...{ incident, range, title, query, series, stepMs, formatValue, kind }} />;
}

interface HarmPanelProps extends HarmProps {
  title: string;
  note?: string;
  query: ApiQuery<unknown>;
  series: readonly ChartSeries[];
  stepMs: number;
  formatValue: ValueFormatter;
  kind?: "lines" | "bars";
}

function HarmPanel({ incident, title, note, query, ...chart }: HarmPanelProps): ReactElement {
  const { cause } = incident;
  const markers = [
    ...(cause.change ? [toChangeMarker(cause.change)] : []),
    { timeMs: incidentOnset(incident) * 1000, label: "Onset", color: "--error" } as const,
  ];
  const investigate = (range: TimeRange): void =>
    openHref(investigateIncidentHref(incident, { ...rangeParams(range), at: undefined, window: undefined }));

  return (
    <QueryPanel title={title} note={note} query={query} skeletonHeight={CHART_HEIGHT}>
      {() => (
        <TimeChart
          {...chart}
          label={title}
          height={CHART_HEIGHT}
          markers={markers}
          onRangeSelect={investigate}
          hasLegend
        />
      )}
    </QueryPanel>
  );
}
