// Runs the queries of a panel, and converts their responses to frames.

import { type ApiRequest, type ApiResponse, fetchApi, type RequestOptions } from "../../../api/client";
import type { SqlResult } from "../../../api/generated";
import { fetchLogPage, logsRequest, nanosParams } from "../../../api/logExport";
import type { LogRecord } from "../../../api/logs";
import { type RangeQueryData, rangeQueryRequest, toTimeSeries } from "../../../api/series";
import { isNumericColumn, sqlRequest } from "../../../api/sql";
import { type ApiQuery, useApi } from "../../../api/useApi";
import { formatCount, labelsKey } from "../../../lib/format";
import { parseExactJson } from "../../../lib/json";
import { msToNanos } from "../../../lib/time";
import { type HistogramSeries, toHeatmapRows } from "../../metrics/buckets";
import { toResultChart } from "../../sql/chart";
import { valueText } from "../../sql/results";
import { UnsupportedError } from "../model/schema";
import { MAX_URL_QUERY_LENGTH, type PanelQuery } from "../model/targets";
import { createField, type Frame, toSeriesFrame, toTableFrame } from "./frames";

const DEFAULT_MAX_LINES = 1000;
const MAX_SQL_ROWS = 10_000;

interface TargetData {
  frames: Frame[];
  records?: LogRecord[];
}

export interface PanelData extends Required<TargetData> {
  /** The queries that produced the data, which lag behind the panel's while it loads. */
  queries: PanelQuery[];
}

interface InstantSeries extends HistogramSeries {
  value?: [number, string];
  histogram?: NonNullable<HistogramSeries["histograms"]>[number];
}

function toRequest({ language, kind, text, range, stepMs, maxLines }: PanelQuery): ApiRequest {
  if (language === "sql") return sqlRequest(text, range, { limit: MAX_SQL_ROWS });

  const isForm = text.length > MAX_URL_QUERY_LENGTH;
  if (kind === "logs")
    return { ...logsRequest(text, maxLines || DEFAULT_MAX_LINES, nanosParams(range)), isForm };
  if (kind === "range") return { ...rangeQueryRequest(language, text, range, stepMs), isForm };
  if (language === "logql")
    return { path: "/loki/api/v1/query", params: { query: text, time: msToNanos(range.endMs) }, isForm };
  return { path: "/api/v1/query", params: { query: text, time: range.endMs / 1000 }, isForm };
}

/** Gives vectors and scalars the form of a matrix. */
function toMatrix(result: InstantSeries[] | [number, string]): HistogramSeries[] {
  if (typeof result[0] === "number") return [{ metric: {}, values: [result as [number, string]] }];
  return (result as InstantSeries[]).map(({ value, histogram, ...series }) => ({
    ...series,
    ...(value && { values: [value] }),
    ...(histogram && { histograms: [histogram] }),
  }));
}

/** Returns one series per bucket, with counts that are not cumulative. */
function toBucketFrames(result: HistogramSeries[], query: PanelQuery): Frame[] {
  const histograms = new Map<string, HistogramSeries[]>();
  for (const series of result) {
    const key = labelsKey({ ...series.metric, le: "" });
    histograms.set(key, [...(histograms.get(key) ?? []), series]);
  }
  return [...histograms.values()].flatMap(toHeatmapRows).map(({ upper, points }) => {
    const le = String(upper).replace("Infinity", "+Inf");
    return toSeriesFrame({ labels: { le }, points }, query, le);
  });
}

function toMetricFrames(data: RangeQueryData, query: PanelQuery, tableCount: number): Frame[] {
  const result = "result" in data ? toMatrix(data.result) : undefined;
  const isBuckets = result?.every(({ metric, histograms }) => histograms || metric?.le);
  if (result && isBuckets && query.format === "heatmap") return toBucketFrames(result, query);
  if (result?.some(({ histograms }) => histograms))
    throw new UnsupportedError("native histograms outside a heatmap");

  const series = toTimeSeries(result ? { resultType: "matrix", result } : data);
  const isLokiTable = query.language === "logql" && query.kind === "instant";
  if (query.format !== "table" && !isLokiTable) return series.map((item) => toSeriesFrame(item, query));
  const valueName = tableCount > 1 || isLokiTable ? `Value #${query.refId}` : "Value";
  return series.length > 0 ? [toTableFrame(series, query.refId, valueName)] : [];
}

function toSqlFrames(result: SqlResult, query: PanelQuery): Frame[] {
  const chart = query.format === "time_series" ? toResultChart(result) : undefined;
  if (chart) {
    const frames = chart.series.map(({ name, points }) => toSeriesFrame({ labels: {}, points }, query, name));
    return frames.map((frame) => ({ ...frame, stepMs: chart.stepMs }));
  }

  const fields = result.columns.map((column, index) => {
    const cells = result.rows.map((row) => (row[index] === null ? null : valueText(row[index])));
    const convert = (parse: (text: string) => number): (number | null)[] =>
      cells.map((cell) => (cell === null ? null : parse(cell)));
    if (column.type === "timestamp") return createField(column.name, "time", convert(Date.parse));
    // IDs and nanosecond timestamps stay text, because a number would round them.
    const isRounded = column.type === "integer" && cells.some((cell) => !Number.isSafeInteger(Number(cell)));
    if (isNumericColumn(column) && !isRounded) return createField(column.name, "number", convert(Number));
    return createField(column.name, "string", cells);
  });
  return result.rows.length > 0 ? [{ refId: query.refId, fields }] : [];
}

function toLogFrame(records: LogRecord[], refId: string): Frame {
  const labelSets = records.map(({ labels, metadata, parsed }) =>
    JSON.stringify({ ...labels, ...metadata, ...parsed }),
  );
  const times = records.map(({ timestamp }) => Date.parse(timestamp));
  const lines = records.map(({ line }) => line);
  return {
    refId,
    fields: [
      createField("labels", "string", labelSets),
      createField("Time", "time", times),
      createField("Line", "string", lines),
    ],
  };
}

async function loadTarget(
  query: PanelQuery,
  tableCount: number,
  options: RequestOptions,
): Promise<ApiResponse<TargetData>> {
  const request = toRequest(query);
  if (query.kind === "logs") {
    const response = await fetchLogPage(request, options);
    const { records, nextCursor } = response.data;
    if (nextCursor)
      response.warnings.push(`Only the newest ${formatCount(records.length)} lines are included.`);
    return {
      ...response,
      data: { records, frames: records.length > 0 ? [toLogFrame(records, query.refId)] : [] },
    };
  }
  if (query.language === "sql") {
    const response = await fetchApi<SqlResult>(request, { ...options, parseJson: parseExactJson });
    if (response.data.truncated)
      response.warnings.push(`Only the first ${formatCount(MAX_SQL_ROWS)} rows are included.`);
    return { ...response, data: { frames: toSqlFrames(response.data, query) } };
  }
  const response = await fetchApi<RangeQueryData>(request, options);
  return { ...response, data: { frames: toMetricFrames(response.data, query, tableCount) } };
}

/** Fails if any query fails, because a join or a total of the others would be wrong. */
export async function loadPanelData(
  queries: PanelQuery[],
  options: RequestOptions,
): Promise<ApiResponse<PanelData>> {
  const tableCount = queries.filter(({ format }) => format === "table").length;
  const responses = await Promise.all(queries.map((query) => loadTarget(query, tableCount, options)));
  const frames = responses.flatMap(({ data }) => data.frames);
  const records = responses.flatMap(({ data }) => data.records ?? []);
  return {
    data: { queries, frames, records },
    warnings: responses.flatMap(({ warnings }) => warnings),
    durationMs: Math.max(...responses.map(({ durationMs }) => durationMs)),
  };
}

export function usePanelData(queries: PanelQuery[]): ApiQuery<PanelData> {
  // `useApi` takes one request, so the other queries extend its cache key.
  const request = queries[0] && { ...toRequest(queries[0]), queries };
  return useApi(request, (_, options) => loadPanelData(queries, options));
}
