// The selected time range and time zone.

import { useQueryClient } from "@tanstack/react-query";
import { useEffect, useMemo } from "react";
import { createStore, useStore } from "../lib/store";
import { HOUR_MS, isTimeZone, MINUTE_MS, parseTime, type TimeRange, toDurationLiteral } from "../lib/time";
import { type Params, readParam, setParams, useParam } from "./url";

const REFRESH_INTERVAL_MS = 15_000;
export const DEFAULT_FROM = "now-1h";
export const LOCAL_TIME_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

/** The meaning of `now`. It only advances on refresh, so that all panels of a screen show the same range. */
const refreshTime = createStore(Date.now());

/** Advances `now` and reloads every visible result. */
export function refresh(): void {
  refreshTime.set(Date.now());
}

/** Calls `listener` on every refresh, until the returned function is called. */
export const onRefresh = refreshTime.subscribe;

// A newly opened screen shows the present. This listener runs before those of the components, so they send their
// requests only once.
let refreshedPath = location.pathname;
for (const type of ["pushState", "popstate"]) {
  addEventListener(type, () => {
    if (location.pathname !== refreshedPath) refresh();
    refreshedPath = location.pathname;
  });
}

/** Refreshes periodically while the tab is visible. A refresh is skipped if it would cancel a running request. */
export function useAutoRefresh(isEnabled: boolean, intervalMs = REFRESH_INTERVAL_MS): void {
  const client = useQueryClient();
  useEffect(() => {
    if (!isEnabled) return;
    function refreshIfIdle(): void {
      if (!document.hidden && client.isFetching({ type: "active" }) === 0) refresh();
    }

    const timer = setInterval(refreshIfIdle, intervalMs);
    document.addEventListener("visibilitychange", refreshIfIdle);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", refreshIfIdle);
    };
  }, [client, isEnabled, intervalMs]);
}

export const readRefreshTimeMs = refreshTime.get;

export function useRefreshTimeMs(): number {
  return useStore(refreshTime);
}

function toTimeZone(name: string): string {
  return name && isTimeZone(name) ? name : LOCAL_TIME_ZONE;
}

export function useTimeZone(): string {
  return toTimeZone(useParam("tz"));
}

export interface SelectedTimeRange extends TimeRange {
  /** Whether the range moves with the clock. */
  isRelative: boolean;
  /** Whether the URL's range is invalid, in which case this is the default range. */
  isInvalid: boolean;
}

/** Returns the selected range. Components must call `useTimeRange` instead. */
export function readTimeRange(): SelectedTimeRange {
  const from = readParam("from") || DEFAULT_FROM;
  const to = readParam("to") || "now";
  return resolveTimeRange(from, to, toTimeZone(readParam("tz")), readRefreshTimeMs());
}

function resolveTimeRange(
  from: string,
  to: string,
  timeZone: string,
  refreshTimeMs: number,
): SelectedTimeRange {
  // The server can use its roll-ups only for ranges of whole seconds.
  const nowMs = Math.ceil(refreshTimeMs / 1000) * 1000;
  const parsedStartMs = parseTime(from, nowMs, timeZone);
  const parsedEndMs = parseTime(to, nowMs, timeZone, true);
  const isInvalid = parsedStartMs === undefined || parsedEndMs === undefined || parsedStartMs >= parsedEndMs;
  const [startMs, endMs] = isInvalid ? [nowMs - HOUR_MS, nowMs] : [parsedStartMs, parsedEndMs];
  const isPastPeriod = to.includes("/") && endMs < nowMs;
  const isRelative = isInvalid || (to.startsWith("now") && !isPastPeriod);
  return { startMs, endMs, isRelative, isInvalid };
}

/** Returns the selected range. The object keeps its identity until the range changes. */
export function useTimeRange(): SelectedTimeRange {
  const from = useParam("from") || DEFAULT_FROM;
  const to = useParam("to") || "now";
  const { startMs, endMs, isRelative, isInvalid } = resolveTimeRange(
    from,
    to,
    useTimeZone(),
    useRefreshTimeMs(),
  );
  return useMemo(() => ({ startMs, endMs, isRelative, isInvalid }), [startMs, endMs, isRelative, isInvalid]);
}

/** Formats a time for the URL in UTC, so that it means the same in every time zone. */
export function toTimeParam(timeMs: number): string {
  return new Date(timeMs).toISOString().replace(".000Z", "Z");
}

/** Returns the URL parameters of an absolute range, widened to whole seconds. */
export function rangeParams({ startMs, endMs }: TimeRange): Params {
  const start = Math.max(0, Math.floor(startMs / 1000));
  const end = Math.max(start + 1, Math.ceil(endMs / 1000));
  return { from: toTimeParam(start * 1000), to: toTimeParam(end * 1000) };
}

export function setTimeRange(range: TimeRange): void {
  setParams(rangeParams(range));
}

/** Makes the range `factor` times as long, without extending it into the future. */
export function widenTimeRange({ startMs, endMs, isRelative }: SelectedTimeRange, factor: number): void {
  const lengthMs = (endMs - startMs) * factor;
  if (isRelative) {
    setParams({
      from: `now-${toDurationLiteral(Math.ceil(lengthMs / MINUTE_MS) * MINUTE_MS)}`,
      to: undefined,
    });
    return;
  }
  const newEndMs = Math.max(endMs, Math.min(Date.now(), (startMs + endMs + lengthMs) / 2));
  setTimeRange({ startMs: newEndMs - lengthMs, endMs: newEndMs });
}
