// Loads the lines of a query page by page, newest first.

import { infiniteQueryOptions, keepPreviousData, useInfiniteQuery } from "@tanstack/react-query";
import { useMemo } from "react";
import type { ApiRequest, ApiResponse, QueryScope } from "../../api/client";
import { fetchLogPage, type LogPage, logsRequest, nanosParams } from "../../api/logExport";
import type { LogRecord } from "../../api/logs";
import { type ApiQuery, queryClient } from "../../api/useApi";
import type { TimeRange } from "../../lib/time";
import { useQueryScope } from "../../state/session";
import { readRefreshTimeMs, readTimeRange, useRefreshTimeMs, useTimeRange } from "../../state/timeRange";

const PAGE_LINES = 1000;
/** The most lines and characters that the table or a download holds. */
export const MAX_LINES = 100_000;
const MAX_CHARACTERS = 100_000_000;

/** Returns the cursor for the page after `pages`, unless they are complete or have reached a limit. */
export function nextPageCursor(pages: readonly ApiResponse<LogPage>[]): string | undefined {
  const lines = pages.reduce((sum, { data }) => sum + data.records.length, 0);
  const characters = pages.reduce((sum, { data }) => sum + data.size, 0);
  return lines < MAX_LINES && characters < MAX_CHARACTERS ? pages.at(-1)?.data.nextCursor : undefined;
}

export interface LoadedLines {
  records: LogRecord[];
  /** Whether all matching lines are loaded. */
  isComplete: boolean;
}

/** Joins pages. The duration is that of the last page. */
export function joinPages(pages: readonly ApiResponse<LogPage>[]): ApiResponse<LoadedLines> {
  const records = ([] as LogRecord[]).concat(...pages.map(({ data }) => data.records));
  return {
    data: { records, isComplete: !pages.at(-1)?.data.nextCursor },
    warnings: [...new Set(pages.flatMap(({ warnings }) => warnings))],
    durationMs: pages.at(-1)?.durationMs ?? 0,
  };
}

export interface LogPages extends ApiQuery<LoadedLines> {
  hasNextPage: boolean;
  loadNextPage(): void;
}

function pageRequest(query: string, range: TimeRange, cursor?: string): ApiRequest {
  return logsRequest(query, PAGE_LINES, { ...nanosParams(range), cursor });
}

function pagesOptions(scope: QueryScope, query: string, range: TimeRange, refreshTimeMs: number) {
  return infiniteQueryOptions({
    queryKey: [scope, "pages", pageRequest(query, range), refreshTimeMs],
    queryFn: ({ pageParam, signal }) =>
      fetchLogPage(pageRequest(query, range, pageParam), { ...scope, signal }),
    initialPageParam: "",
    getNextPageParam: (_last, pages) => nextPageCursor(pages),
    placeholderData: keepPreviousData,
    structuralSharing: false,
  });
}

/** Requests the first page before `useLogPages` does. */
export function prefetchLogPages(scope: QueryScope, query: string): void {
  queryClient.prefetchInfiniteQuery(pagesOptions(scope, query, readTimeRange(), readRefreshTimeMs()));
}

export function useLogPages(query: string): LogPages {
  const range = useTimeRange();
  const result = useInfiniteQuery(pagesOptions(useQueryScope(), query, range, useRefreshTimeMs()));
  const pages = result.data?.pages;
  return {
    request: pageRequest(query, range),
    response: useMemo(() => pages && joinPages(pages), [pages]),
    error: result.error ?? undefined,
    isLoading: result.isFetching && !result.isFetchingNextPage,
    retry: () => void (result.isFetchNextPageError ? result.fetchNextPage() : result.refetch()),
    hasNextPage: result.hasNextPage,
    loadNextPage() {
      if (result.hasNextPage && !result.isFetching && !result.error) result.fetchNextPage();
    },
  };
}
