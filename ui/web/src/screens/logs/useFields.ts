// Loads the fields of the lines that match a query, and the values of a field.

import { nanosParams } from "../../api/logExport";
import type { LineParser } from "../../api/logs";
import type { VectorData } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import { msToNanos } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { LEVEL_FIELD, type QueryField, SERVICE_FIELD, streamSelector, topValuesQuery } from "./logQueries";

/** The number of newest lines in which the server detects fields. */
const INSPECTED_LINES = 500;
const MAX_FIELDS = 200;
export const MAX_VALUES = 100;

export interface QueryFields {
  /** The service and the level, followed by the other stream labels and the other detected fields. */
  fields: QueryField[];
  labels: ApiQuery<string[]>;
  detected: ApiQuery<{ fields?: { label: string; parsers: LineParser[] | null }[] }>;
}

export function useFields(query: string): QueryFields {
  const range = nanosParams(useTimeRange());
  const labels: QueryFields["labels"] = useApi({
    path: "/loki/api/v1/labels",
    params: { query: streamSelector(query), ...range },
  });
  const detected: QueryFields["detected"] = useApi({
    path: "/loki/api/v1/detected_fields",
    params: { query, ...range, line_limit: INSPECTED_LINES, limit: MAX_FIELDS },
  });
  const all: QueryField[] = [
    { name: SERVICE_FIELD, source: "stream", parsers: [] },
    { name: LEVEL_FIELD, source: "metadata", parsers: [] },
    ...(labels.response?.data ?? []).map((name): QueryField => ({ name, source: "stream", parsers: [] })),
    ...(detected.response?.data.fields ?? []).map(
      ({ label, parsers }): QueryField => ({
        name: label,
        source: parsers ? "parsed" : "metadata",
        parsers: parsers ?? [],
      }),
    ),
  ];
  const fields = all.filter(({ name }, index) => all.findIndex((other) => other.name === name) === index);
  return { fields, labels, detected };
}

export interface TopValues {
  /** The most frequent value comes first. There are more than `MAX_VALUES` only if the list is incomplete. */
  values: { value: string; count: number }[];
  counts: ApiQuery<VectorData>;
}

/** Counts the values of a field over the whole time range. */
export function useTopValues(query: string, field: QueryField | undefined): TopValues {
  const { startMs, endMs } = useTimeRange();
  const counts = useApi<VectorData>(
    field && {
      path: "/loki/api/v1/query",
      params: {
        query: topValuesQuery(query, field, endMs - startMs, MAX_VALUES + 1),
        time: msToNanos(endMs),
      },
    },
  );

  const values = (counts.response?.data.result ?? [])
    .map(({ metric, value }) => ({ value: Object.values(metric)[0] ?? "", count: Number(value[1]) }))
    .sort((a, b) => b.count - a.count);
  return { values, counts };
}
