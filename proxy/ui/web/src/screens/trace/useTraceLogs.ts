// Loads the log lines of a trace, with the same two queries as `/api/v1/correlate`.

import { useMemo } from "react";
import { type LogPage, logsRequest, nanosParams, useLogPage } from "../../api/logExport";
import type { LogRecord } from "../../api/logs";
import type { ApiQuery } from "../../api/useApi";
import { nanosToMs, type TimeRange } from "../../lib/time";
import { rangeParams } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import type { Trace } from "./trace";

const ALL_STREAMS = '{service_name=~".+"}';
const MAX_LINES_PER_QUERY = 500;
/** Covers clock skew, and log shippers that assign their own timestamps. */
const MARGIN_MS = 120_000;

export interface TraceLogs {
  queries: ApiQuery<LogPage>[];
  /** The lines in order of time. */
  records: LogRecord[];
  isTruncated: boolean;
  /** Returns a link to the lines on the Logs screen. */
  href(): string;
}

/** Returns the time range of a trace, extended by `marginMs` at both ends. */
export function rangeAround(trace: Trace, marginMs: number): TimeRange {
  const startMs = nanosToMs(trace.startUnixNanos);
  return { startMs: Math.max(0, startMs - marginMs), endMs: startMs + trace.durationNs / 1e6 + marginMs };
}

/** @param traceId 32 hex digits. */
export function useTraceLogs(traceId: string, trace: Trace): TraceLogs {
  const range = rangeAround(trace, MARGIN_MS);
  const params = { ...nanosParams(range), direction: "forward" };
  const metadataQuery = `${ALL_STREAMS} | trace_id="${traceId}"`;
  // Tracers with 64-bit IDs log only 16 digits.
  const textQuery = `${ALL_STREAMS} |= "${traceId.replace(/^0{16}/, "")}"`;
  const inMetadata = useLogPage(logsRequest(metadataQuery, MAX_LINES_PER_QUERY, params));
  const inText = useLogPage(
    logsRequest(`${textQuery} | trace_id!="${traceId}"`, MAX_LINES_PER_QUERY, params),
  );
  const [metadataPage, textPage] = [inMetadata.response?.data, inText.response?.data];
  const records = useMemo(
    () =>
      [...(metadataPage?.records ?? []), ...(textPage?.records ?? [])].sort((a, b) =>
        a.timestamp.localeCompare(b.timestamp),
      ),
    [metadataPage, textPage],
  );
  // No efficient query finds both kinds of lines, so the link opens the more common kind.
  const query = 2 * (textPage?.records.length ?? 0) > records.length ? textQuery : metadataQuery;
  return {
    queries: [inMetadata, inText],
    records,
    isTruncated: !!(metadataPage?.nextCursor ?? textPage?.nextCursor),
    href: () => screenHref("logs", { q: query, ...rangeParams(range) }),
  };
}
