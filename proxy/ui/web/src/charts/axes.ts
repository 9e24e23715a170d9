// Chooses round ticks for the axes of charts, and places the labels of markers.

import type { ValueFormatter } from "../lib/format";
import { clamp, roundUp } from "../lib/numbers";
import {
  chooseStepMs,
  DAY_MS,
  formatDateTime,
  HOUR_MS,
  MINUTE_MS,
  type TimeRange,
  zoneOffsetMs,
} from "../lib/time";

const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");
/** The units of time and size that are not powers of ten. */
const IRREGULAR_UNITS = [60, 3600, 86_400, 2 ** 10, 2 ** 20, 2 ** 30, 2 ** 40, 2 ** 50];
/** Profiles measure time in nanoseconds. */
const NANOSECOND_UNITS = [60e9, 3600e9, 86_400e9];
const MAX_MAGNITUDE = 1e300;
/** The average width of a character in a label, in pixels. */
export const CHARACTER_WIDTH = 6.4;

export interface AxisTick {
  value: number;
  label: string;
}

export interface ValueAxis {
  min: number;
  max: number;
  ticks: AxisTick[];
}

/** Returns the position of a time, from 0 at the left edge to 1 at the right edge. */
export function timeFraction({ startMs, endMs }: TimeRange, timeMs: number): number {
  return (timeMs - startMs) / (endMs - startMs);
}

/** Returns the position of a value, from 0 at the top edge to 1 at the bottom edge. */
export function valueFraction({ min, max }: ValueAxis, value: number): number {
  return (max - value) / (max - min);
}

/** Returns ticks that are round in `timeZone`. Midnight is labeled with the date. */
export function timeTicks(range: TimeRange, maxTicks: number, timeZone: string): AxisTick[] {
  const wantedMs = chooseStepMs(range, Math.max(2, maxTicks));
  const stepMs = wantedMs > DAY_MS ? Math.ceil(wantedMs / DAY_MS) * DAY_MS : wantedMs;
  const offsetMs = zoneOffsetMs(range.startMs, timeZone);
  const ticks: AxisTick[] = [];
  const firstMs = Math.ceil((range.startMs + offsetMs) / stepMs) * stepMs;
  for (let clockMs = firstMs; clockMs - offsetMs <= range.endMs; clockMs += stepMs) {
    // Long steps follow the wall clock across a daylight saving transition.
    const value = clockMs - (stepMs > HOUR_MS ? zoneOffsetMs(clockMs - offsetMs, timeZone) : offsetMs);
    const [year, month, day, clock = ""] = formatDateTime(value, timeZone).split(/[- ]/);
    const date = `${MONTHS[Number(month) - 1]} ${stepMs > 45 * DAY_MS ? year : Number(day)}`;
    ticks.push({ value, label: clock === "00:00:00" ? date : clock.slice(0, stepMs < MINUTE_MS ? 8 : 5) });
  }
  return ticks;
}

/** Returns an axis that covers `low` to `high`, with ticks that are round in the unit that `format` prints. */
export function valueAxis(low: number, high: number, intervals: number, format: ValueFormatter): ValueAxis {
  // The axis includes zero, unless that would flatten the data to a line.
  const isNarrow = low < high && low > 0.9 * high && high < MAX_MAGNITUDE;
  const from = isNarrow ? low : clamp(low, -MAX_MAGNITUDE, 0);
  const top = isNarrow ? high : clamp(high, 0, MAX_MAGNITUDE);
  const to = top - from > 1 / MAX_MAGNITUDE ? top : 1;
  const peak = Math.max(-from, to);
  const printedUnit = peak / Number.parseFloat(format(peak));
  const unit =
    [...IRREGULAR_UNITS, ...NANOSECOND_UNITS].find((size) => Math.abs(printedUnit / size - 1) < 0.006) ?? 1;
  const build = (step: number): ValueAxis => {
    // The rounding error of a sum, such as shares that add up to 100%, must not add a tick.
    const [first, last] = [Math.floor(from / step), Math.ceil(to / step - 1e-9)];
    const values = Array.from({ length: last - first + 1 }, (_, index) => (first + index) * step);
    const ticks = values.map((value) => ({ value, label: format(value) }));
    return { min: first * step, max: last * step, ticks };
  };
  // Labels have three significant digits, so smaller steps would repeat them.
  const minStep = 10 ** (Math.floor(Math.log10(peak / unit)) - 2);
  const step = unit * roundUp(Math.max(minStep, (to - from) / unit / intervals));
  const axis = build(step);
  // A formatter of whole numbers repeats its labels for fractional steps.
  const hasRepeats = new Set(axis.ticks.map(({ label }) => label)).size < axis.ticks.length;
  return hasRepeats ? build(Math.max(1, step)) : axis;
}

export type LabelSide = "left" | "right" | undefined;

/** Returns the side of its line on which each label fits, if any. Earlier labels take precedence. */
export function placeLabels(labels: readonly { x: number; width: number }[], maxX: number): LabelSide[] {
  const taken: [start: number, end: number][] = [];
  function take(start: number, end: number): boolean {
    const isFree = start >= 0 && end <= maxX && taken.every(([from, to]) => end <= from || start >= to);
    if (isFree) taken.push([start, end]);
    return isFree;
  }
  return labels.map(({ x, width }) =>
    take(x, x + width) ? "right" : take(x - width, x) ? "left" : undefined,
  );
}
