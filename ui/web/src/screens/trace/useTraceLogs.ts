// Loads the log lines of a trace, with the same two queries as `/api/v1/correlate`.

import { useMemo } from "react";
import { type LogPage, logsRequest, nanosParams, useLogPage } from "../../api/logExport";
import { type LogRecord, summarizeLog } from "../../api/logs";
import type { ApiQuery } from "../../api/useApi";
import { escapeRegex, quote } from "../../lib/escape";
import { nanosToMs, type TimeRange } from "../../lib/time";
import { ALL_STREAMS } from "../../query/logFilters";
import { rangeParams } from "../../state/timeRange";
import { screenHref, useParam } from "../../state/url";
import type { Trace } from "./trace";

const MAX_LINES_PER_QUERY = 500;
/** Covers clock skew, and log shippers that assign their own timestamps. */
const MARGIN_MS = 120_000;
/** With more lines than this, only warnings and errors are shown at first, so that the spans stay visible. */
const MAX_UNFILTERED_LINES = 20;

export const LOG_MODES = [
  { value: "all", label: "All log lines" },
  { value: "problems", label: "Warnings and errors" },
  { value: "none", label: "No log lines" },
] as const;

export interface TraceLogs {
  queries: ApiQuery<LogPage>[];
  mode: (typeof LOG_MODES)[number]["value"];
  /** The lines that the mode shows, in order of time. */
  records: LogRecord[];
  /** The number of lines in all modes. */
  count: number;
  isTruncated: boolean;
  /** Returns a link to the lines on the Logs screen. */
  href(): string;
}

/** Returns the time range of a trace, extended by `marginMs` at both ends. */
export function rangeAround(trace: Trace, marginMs: number): TimeRange {
  const startMs = nanosToMs(trace.startUnixNanos);
  return { startMs: Math.max(0, startMs - marginMs), endMs: startMs + trace.durationNs / 1e6 + marginMs };
}

function isProblem(record: LogRecord): boolean {
  return ["fatal", "error", "warn"].includes(summarizeLog(record).level);
}

/** Returns a stream selector for the services that wrote `records`. */
function selectServices(records: readonly LogRecord[]): string {
  const services = new Set(records.map(({ labels }) => labels.service_name ?? ""));
  return `{service_name=~${quote([...services].sort().map(escapeRegex).join("|"))}}`;
}

/** Returns the line filter and the regular expression that find the IDs of a trace in text. */
function matchLoggedIds({ id, nativeId }: Trace): { filter: string; pattern: string } {
  // Tracers with 64-bit IDs log only 16 digits.
  const hexId = id.replace(/^0{16}/, "");
  if (!nativeId) return { filter: `|= "${hexId}"`, pattern: hexId };
  // A native ID ends in a counter, so it can be a prefix of a later ID.
  const pattern = `${hexId}|${escapeRegex(nativeId)}\\b`;
  return { filter: `|= "${hexId}" or ${quote(nativeId)} |~ ${quote(pattern)}`, pattern };
}

export function useTraceLogs(trace: Trace): TraceLogs {
  const traceId = trace.id;
  const range = rangeAround(trace, MARGIN_MS);
  const params = { ...nanosParams(range), direction: "forward" };
  const metadataQuery = `${ALL_STREAMS} | trace_id="${traceId}"`;
  const { filter, pattern } = matchLoggedIds(trace);
  const textQuery = `${ALL_STREAMS} ${filter}`;
  const inMetadata = useLogPage(logsRequest(metadataQuery, MAX_LINES_PER_QUERY, params));
  const inText = useLogPage(
    logsRequest(`${textQuery} | trace_id!="${traceId}"`, MAX_LINES_PER_QUERY, params),
  );
  const [metadataPage, textPage] = [inMetadata.response?.data, inText.response?.data];
  const count = (metadataPage?.records.length ?? 0) + (textPage?.records.length ?? 0);
  const isTruncated = !!(metadataPage?.nextCursor ?? textPage?.nextCursor);
  const chosen = useParam("logs");
  const defaultMode = count > MAX_UNFILTERED_LINES ? "problems" : "all";
  const mode = LOG_MODES.find(({ value }) => value === chosen)?.value ?? defaultMode;
  const records = useMemo(
    () =>
      [...(metadataPage?.records ?? []), ...(textPage?.records ?? [])]
        .filter((record) => mode === "all" || (mode === "problems" && isProblem(record)))
        .sort((a, b) => a.timestamp.localeCompare(b.timestamp)),
    [metadataPage, textPage, mode],
  );
  function linkQuery(): string {
    if (!textPage?.records.length) return metadataQuery;
    if (!metadataPage?.records.length) return textQuery;
    // This pipeline reads every line of its streams, so it is limited to the services with lines of the trace.
    const streams = isTruncated
      ? ALL_STREAMS
      : selectServices([...metadataPage.records, ...textPage.records]);
    return `${streams} | regexp ${quote(`(?P<trace_id_in_line>${pattern})`)} | trace_id="${traceId}" or trace_id_in_line!=""`;
  }
  return {
    queries: [inMetadata, inText],
    mode,
    records,
    count,
    isTruncated,
    href: () => screenHref("logs", { q: linkQuery(), ...rangeParams(range) }),
  };
}
