// Loads pages of log records from the export API.

import { readNdjson } from "../lib/ndjson";
import { msToNanos, type TimeRange } from "../lib/time";
import type { Params } from "../state/url";
import { ApiError, type ApiRequest, type ApiResponse, type RequestOptions, sendRequest } from "./client";
import type { LogRecord } from "./logs";
import { type ApiQuery, useApi } from "./useApi";
import { collectWarnings } from "./warnings";

/** A page ends early once its lines have this many characters. */
const MAX_PAGE_CHARACTERS = 16_000_000;

export interface LogPage {
  records: LogRecord[];
  /** The number of characters in the lines. */
  size: number;
  /** The cursor for the next page, if more lines may match. */
  nextCursor: string | undefined;
}

interface ExportTrailer {
  end?: "complete" | "limit" | "partial";
  error?: string;
  warning?: string;
}

/** Returns the `start` and `end` parameters in Unix nanoseconds. */
export function nanosParams({ startMs, endMs }: TimeRange): { start: string; end: string } {
  return { start: msToNanos(startMs), end: msToNanos(endMs) };
}

/** Returns a request for the newest `limit` lines. Set `direction: "forward"` in `params` for the oldest. */
export function logsRequest(query: string, limit: number, params: Params): ApiRequest {
  return {
    path: "/api/v1/logs/export",
    params: { query, limit, direction: "backward", ...params },
  };
}

export async function fetchLogPage(
  request: ApiRequest,
  options: RequestOptions,
): Promise<ApiResponse<LogPage>> {
  const startMs = performance.now();
  const { body, headers } = await sendRequest(request, options);
  const records: LogRecord[] = [];
  let size = 0;
  const finish = ({ end, warning }: ExportTrailer): ApiResponse<LogPage> => ({
    data: { records, size, nextCursor: end === "limit" ? records.at(-1)?.cursor : undefined },
    warnings: collectWarnings(headers, warning ? [warning] : []),
    durationMs: performance.now() - startMs,
  });
  for await (const objects of readNdjson<LogRecord | ExportTrailer>(body)) {
    for (const object of objects) {
      if (!("line" in object)) {
        if (object.error) throw new ApiError(object.error, 500);
        return finish(object);
      }
      if (size > MAX_PAGE_CHARACTERS) return finish({ end: "limit" });
      records.push(object);
      size += object.line.length;
    }
  }
  throw new ApiError("The connection was lost before all lines had arrived.", 0);
}

/** Loads the result of a `logsRequest`. */
export function useLogPage(request: ApiRequest | undefined): ApiQuery<LogPage> {
  return useApi(request, fetchLogPage);
}
