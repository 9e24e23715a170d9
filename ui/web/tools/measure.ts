// Measures how long the page takes to paint an element, and how much of that time its main thread works.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { walk } from "../walks/support/browser";

const END_MARK = "painted";
const PAINT_TIMEOUT_MS = 180_000;
const TRACE_CATEGORIES = ["disabled-by-default-devtools.timeline", "blink.user_timing"];

export interface PaintTarget {
  /** The measurement ends with the first frame in which this selector matches. */
  selector: string;
  /** It starts with the navigation, the last key press or click, or the end of the last response below a path. */
  since: "navigation" | "input" | `/${string}`;
}

export interface Timing {
  elapsedMs: number;
  /** The main thread's CPU time, which depends less on the load of the machine. */
  cpuMs: number;
}

export interface Measurement {
  total: Timing;
  longestTask: Timing;
}

/** An event of Chromium's trace format. Times are in microseconds. */
interface TraceEvent {
  name: string;
  pid: number;
  tid: number;
  ts: number;
  dur?: number;
  tdur?: number;
}

declare global {
  /** Resolves to the elapsed time in milliseconds. */
  var painted: Promise<number>;
}

/** Runs in the page before its own scripts. */
function watchPaint({ selector, since, mark }: PaintTarget & { mark: string }): void {
  let inputMs = Number.NaN;
  for (const type of ["keydown", "pointerdown"]) {
    addEventListener(
      type,
      (event) => {
        inputMs = event.timeStamp;
      },
      true,
    );
  }
  function startMs(): number {
    if (since === "navigation") return 0;
    if (since === "input") return inputMs;
    const responses = performance.getEntriesByType("resource").filter(({ name }) => name.includes(since));
    return Math.max(...responses.map(({ startTime, duration }) => startTime + duration));
  }
  globalThis.painted = new Promise((resolve) => {
    const observer = new MutationObserver(() => {
      if (!document.querySelector(selector)) return;
      observer.disconnect();
      // A task that an animation frame schedules runs after that frame has been painted.
      requestAnimationFrame(() => setTimeout(() => resolve(performance.mark(mark).startTime - startMs())));
    });
    observer.observe(document, { subtree: true, childList: true, attributes: true });
  });
}

function summarize(events: readonly TraceEvent[], elapsedMs: number): Measurement {
  const end = events.find(({ name }) => name === END_MARK);
  assert.ok(end && Number.isFinite(elapsedMs), "the start or the end of the measurement is missing");
  const startUs = end.ts - elapsedMs * 1000;
  const tasks = events
    .filter(({ name, pid, tid }) => name === "RunTask" && pid === end.pid && tid === end.tid)
    .filter(({ ts, dur = 0 }) => ts + dur > startUs && ts < end.ts);
  const longestMs = (field: "dur" | "tdur"): number =>
    tasks.reduce((longest, task) => Math.max(longest, task[field] ?? 0), 0) / 1000;
  return {
    total: { elapsedMs, cpuMs: tasks.reduce((sum, { tdur = 0 }) => sum + tdur, 0) / 1000 },
    longestTask: { elapsedMs: longestMs("dur"), cpuMs: longestMs("tdur") },
  };
}

/** Opens `url` with an empty cache, runs `act`, and waits until the target has been painted. */
export function measure(
  url: string,
  target: PaintTarget,
  act?: (page: Page) => Promise<unknown>,
): Promise<Measurement> {
  async function prepare(page: Page): Promise<void> {
    await page.addInitScript(watchPaint, { ...target, mark: END_MARK });
    await page.context().browser()?.startTracing(page, { categories: TRACE_CATEGORIES });
  }
  async function steps(page: Page): Promise<Measurement> {
    // Closing the page fails the calls that wait for it.
    const timeout = setTimeout(
      () => page.close({ reason: `timed out waiting for ${target.selector}` }),
      PAINT_TIMEOUT_MS,
    ).unref();
    await act?.(page);
    const elapsedMs = await page.evaluate(() => painted);
    clearTimeout(timeout);
    const trace = await page.context().browser()?.stopTracing();
    return summarize(JSON.parse(String(trace)).traceEvents, elapsedMs);
  }
  return walk(url, steps, { prepare });
}
