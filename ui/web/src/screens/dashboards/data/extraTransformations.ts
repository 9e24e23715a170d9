// The transformations that are part of Grafana's application, and therefore missing from `@grafana/data`.

import type { Labels } from "../../../lib/format";
import { lookup, UnsupportedError } from "../model/schema";
import {
  type Cell,
  createField,
  type Frame,
  findField,
  labelFields,
  numberFields,
  timeField,
} from "./frames";
import { getReducer } from "./reducers";

interface ExtractOptions {
  source?: string;
  format?: string;
  replace?: boolean;
  keepTime?: boolean;
  jsonPaths?: unknown[];
}

function parseObject(cell: Cell): Labels {
  try {
    const entries = Object.entries(JSON.parse(String(cell)));
    return Object.fromEntries(
      entries.map(([name, value]) => [name, typeof value === "string" ? value : JSON.stringify(value)]),
    );
  } catch {
    throw new UnsupportedError("extractFields from text that is not JSON");
  }
}

function extractFields(frames: Frame[], options: ExtractOptions): Frame[] {
  if (options.jsonPaths?.length) throw new UnsupportedError("extractFields with JSON paths");
  if (options.format === "regexp" || options.format === "delimiter")
    throw new UnsupportedError(`extractFields format "${options.format}"`);

  return frames.map((frame) => {
    const source = findField(frame, options.source);
    if (!source) return frame;
    const kept = frame.fields.filter(({ type }) => !options.replace || (options.keepTime && type === "time"));
    return { ...frame, fields: [...kept, ...labelFields(source.values.map(parseObject))] };
  });
}

/** Older dashboards have the reducers of all queries in `refIdToStat`. */
type TrendOptions = Record<string, { stat?: string }> & { refIdToStat?: Record<string, string> };

function isSeries(frame: Frame): boolean {
  return !!timeField(frame) && !frame.fields.some(({ type }) => type === "string");
}

/** Returns one table per query, with a row for each series. The trend is shown as its reduced value. Tables stay. */
function timeSeriesTable(frames: Frame[], options: TrendOptions): Frame[] {
  const seriesFrames = frames.filter(isSeries);
  const trends = [...new Set(seriesFrames.map(({ refId }) => refId))].map((refId) => {
    const series = seriesFrames.filter((frame) => frame.refId === refId).flatMap(numberFields);
    const stat = lookup(options, refId)?.stat ?? lookup(options.refIdToStat, refId);
    const { reduce } = getReducer(stat ?? "lastNotNull");
    const trend = createField(
      `Trend #${refId}`,
      "number",
      series.map(({ values }) => reduce(values)),
    );
    return { refId, fields: [...labelFields(series.map(({ labels }) => labels ?? {})), trend] };
  });
  return [...frames.filter((frame) => !isSeries(frame)), ...trends];
}

export const EXTRA_TRANSFORMATIONS: Record<string, (frames: Frame[], options: never) => Frame[]> = {
  extractFields,
  timeSeriesTable,
};
