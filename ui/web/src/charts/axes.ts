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
/** The units of time that are not powers of ten, in seconds, milliseconds and nanoseconds. */
const TIME_UNITS = [1, 1e3, 1e9].flatMap((second) => [60, 3600, 86_400].map((size) => size * second));
const MAX_MAGNITUDE = 1e300;
/** The average width of a character in a label, in pixels. */
export const CHARACTER_WIDTH = 6.4;

export interface AxisTick {
  value: number;
  label: string;
}

/** All values are positions on the axis, which are exponents if it is logarithmic. */
export interface ValueAxis {
  min: number;
  max: number;
  ticks: AxisTick[];
  logBase?: number;
}

/** Returns the position of a time, from 0 at the left edge to 1 at the right edge. */
export function timeFraction({ startMs, endMs }: TimeRange, timeMs: number): number {
  return (timeMs - startMs) / (endMs - startMs);
}

/** Returns the position of a value, from 0 at the top edge to 1 at the bottom edge. */
export function valueFraction({ min, max }: ValueAxis, value: number): number {
  return (max - value) / (max - min);
}

/** Returns the position of a value on an axis. */
export function axisPosition({ min, logBase }: ValueAxis, value: number): number {
  if (!logBase) return value;
  return value > 0 ? Math.log(value) / Math.log(logBase) : min;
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

/** Returns whether `format` prints multiples of 1,024, such as MiB. */
function isBinary(format: ValueFormatter): boolean {
  return Number.parseFloat(format(500 * 1024)) === 500;
}

/** Returns the size of the unit in which `format` prints `peak`, or 1 if that is a power of ten. */
function printedUnit(peak: number, format: ValueFormatter): number {
  if (isBinary(format)) return 1024 ** Math.max(0, Math.floor(Math.log2(peak) / 10));

  // The estimate is rough if the format has no decimals.
  const estimate = peak / Number.parseFloat(format(peak));
  const isUnit = (size: number): boolean =>
    Math.abs(estimate / size - 1) < 0.5 && Number.parseFloat(format(5 * size)) === 5;
  return TIME_UNITS.find(isUnit) ?? 1;
}

/** Returns an axis that covers `low` to `high`, with ticks that are round in the unit that `format` prints. */
export function valueAxis(low: number, high: number, intervals: number, format: ValueFormatter): ValueAxis {
  // The axis includes zero, unless that would flatten the data to a line.
  const isNarrow = low < high && low > 0.9 * high && high < MAX_MAGNITUDE;
  const from = isNarrow ? low : clamp(low, -MAX_MAGNITUDE, 0);
  const top = isNarrow ? high : clamp(high, 0, MAX_MAGNITUDE);
  const to = top - from > 1 / MAX_MAGNITUDE ? top : 1;
  const peak = Math.max(-from, to);
  const unit = printedUnit(peak, format);
  const build = (step: number): ValueAxis => {
    // The rounding error of a sum, such as shares that add up to 100%, must not add a tick.
    const [first, last] = [Math.floor(from / step), Math.ceil(to / step - 1e-9)];
    const values = Array.from({ length: last - first + 1 }, (_, index) => (first + index) * step);
    const ticks = values.map((value) => ({ value, label: format(value) }));
    return { min: first * step, max: last * step, ticks };
  };
  // Labels have three significant digits, so smaller steps would repeat them.
  const minStep = 10 ** (Math.floor(Math.log10(peak / unit)) - 2);
  const wantedStep = Math.max(minStep, (to - from) / unit / intervals);
  const decimalStep = roundUp(wantedStep);

  // Decimal steps are not round in the neighboring binary units: 0.2 GiB is 205 MiB, and 1,000 MiB is 0.977 GiB.
  const crossesUnit =
    (unit > 1 && decimalStep < 1) || Math.ceil(peak / unit / decimalStep) * decimalStep >= 1000;
  const needsBinaryStep = crossesUnit && !isNarrow && isBinary(format);
  const step = unit * (needsBinaryStep ? 2 ** Math.ceil(Math.log2(wantedStep)) : decimalStep);
  const axis = build(step);

  // A formatter of whole numbers repeats its labels for fractional steps.
  const hasRepeats = new Set(axis.ticks.map(({ label }) => label)).size < axis.ticks.length;
  return hasRepeats ? build(Math.max(unit, step)) : axis;
}

/** Returns an axis with ticks at powers of `base` that covers the positive values from `low` to `high`. */
export function logAxis(
  low: number,
  high: number,
  intervals: number,
  format: ValueFormatter,
  base: number,
): ValueAxis {
  // Powers of ten are not round in binary units. The base affects only the ticks.
  const logBase = isBinary(format) ? 2 : base;
  const exponent = (value: number): number =>
    low > high ? 0 : Math.log(clamp(value, 1 / MAX_MAGNITUDE, MAX_MAGNITUDE)) / Math.log(logBase);

  // The margin keeps a line at a power of the base off the lower edge.
  const min = Math.floor(exponent(low) - 0.01);
  const stride = Math.max(1, Math.ceil((exponent(high) - min) / (intervals + 1)));
  const count = Math.max(1, Math.ceil((exponent(high) - min) / stride - 1e-9));

  const ticks = Array.from({ length: count + 1 }, (_, index) => min + index * stride).map((value) => ({
    value,
    label: format(logBase ** value),
  }));
  return { min, max: min + count * stride, ticks, logBase };
}

/** Marker lines within this number of pixels appear as one. */
const LINE_TOLERANCE = 4;

export type LabelSide = "left" | "right" | undefined;

/** Returns the side of its line on which each label fits, if any. Earlier labels take precedence. */
export function placeLabels(labels: readonly { x: number; width: number }[], maxX: number): LabelSide[] {
  const taken: [start: number, end: number][] = [];
  function take(start: number, end: number): boolean {
    const isFree = start >= 0 && end <= maxX && taken.every(([from, to]) => end <= from || start >= to);
    if (isFree) taken.push([start, end]);
    return isFree;
  }

  // A label above another line would seem to belong to that line.
  const coversLine = (start: number, end: number): boolean =>
    labels.some(({ x }) => x > start + LINE_TOLERANCE && x < end - LINE_TOLERANCE);

  return labels.map(({ x, width }, index) => {
    if (!coversLine(x, x + width) && take(x, x + width)) return "right";
    if (!coversLine(x - width, x) && take(x - width, x)) return "left";

    // The first label is shown even among dense lines.
    if (index > 0) return undefined;
    return take(x, x + width) ? "right" : take(x - width, x) ? "left" : undefined;
  });
}
