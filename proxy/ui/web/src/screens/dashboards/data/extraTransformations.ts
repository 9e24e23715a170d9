// The transformations that are part of Grafana's application, and therefore missing from `@grafana/data`.

import type { Labels } from "../../../lib/format";
import { lookup, UnsupportedError } from "../model/schema";
import { type Cell, createField, type Frame, findField, labelFields, numberFields } from "./frames";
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

/** Returns one table per query, with a row for each series. The trend is shown as its reduced value. */
function timeSeriesTable(frames: Frame[], options: Record<string, { stat?: string }>): Frame[] {
  return [...new Set(frames.map(({ refId }) => refId))].map((refId) => {
    const series = frames.filter((frame) => frame.refId === refId).flatMap(numberFields);
    const { reduce } = getReducer(lookup(options, refId)?.stat ?? "lastNotNull");
    const trend = createField(
      `Trend #${refId}`,
      "number",
      series.map(({ values }) => reduce(values)),
    );
    return { refId, fields: [...labelFields(series.map(({ labels }) => labels ?? {})), trend] };
  });
}

export const EXTRA_TRANSFORMATIONS: Record<string, (frames: Frame[], options: never) => Frame[]> = {
  extractFields,
  timeSeriesTable,
};
