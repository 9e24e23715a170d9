// Loads the fields of the lines that match a query.

import { nanosParams } from "../../api/logExport";
import type { LineParser } from "../../api/logs";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useTimeRange } from "../../state/timeRange";
import { LEVEL_FIELD, type QueryField, SERVICE_FIELD, streamSelector } from "./logQueries";

/** The number of newest lines in which the server detects fields. */
const INSPECTED_LINES = 500;
const MAX_FIELDS = 200;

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
