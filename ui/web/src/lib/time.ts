// Parses and formats times and durations. Times are Unix milliseconds unless a name says otherwise.

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;
const UNIT_MS = { w: 7 * DAY_MS, d: DAY_MS, h: HOUR_MS, m: MINUTE_MS, s: 1000, ms: 1 } as const;
const DURATION_PART = /(\d+(?:\.\d+)?)(ms|[smhdw])/g;
const DATE_TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?\s*(Z|[+-]\d\d:\d\d)?$/i;
/** One step of a relative time: an offset such as `-1h30m` or `-2M`, or a rounding such as `/d`. */
const RELATIVE_STEP = /([+-])(\d+[yQM]|(?:[\d.]+(?:ms|[smhdw]))+)|\/([yQMwdhms])/g;
const UNIT_MONTHS: Record<string, number> = { y: 12, Q: 3, M: 1 };
/** Weeks start on Monday, and 1970 began on a Thursday. */
const FIRST_MONDAY_MS = 4 * DAY_MS;
/** The start of the year 2262, shortly before nanosecond timestamps overflow. */
const MAX_TIME_MS = 9_214_646_400_000;
const STEPS_MS = [
  "1s",
  "2s",
  "5s",
  "10s",
  "15s",
  "30s",
  "1m",
  "2m",
  "5m",
  "10m",
  "15m",
  "30m",
  "1h",
  "3h",
  "6h",
].map((step) => parseDuration(step) ?? 0);

export interface TimeRange {
  startMs: number;
  endMs: number;
}

/** Parses a duration such as `1h30m`. */
export function parseDuration(text: string): number | undefined {
  if (text === "" || text.replace(DURATION_PART, "") !== "") return undefined;
  const parts = [...text.matchAll(DURATION_PART)];
  return parts.reduce(
    (sum, [, count, unit]) => sum + Number(count) * UNIT_MS[unit as keyof typeof UNIT_MS],
    0,
  );
}

/** Formats a duration exactly, in the syntax of the query languages, such as `90m`. */
export function toDurationLiteral(ms: number): string {
  const [unit, size] = Object.entries(UNIT_MS).find(([, size]) => ms >= size && ms % size === 0) ?? ["ms", 1];
  return `${Math.round(ms / size)}${unit}`;
}

/**
 * Parses `now-90m`, RFC 3339, or a Unix timestamp in seconds, milliseconds, microseconds or nanoseconds. A date
 * without an offset is in `timeZone`. As in Grafana, `now-1d/d` is the start of yesterday, or its end with `isEnd`.
 */
export function parseTime(input: string, nowMs: number, timeZone: string, isEnd = false): number | undefined {
  const text = input.trim();
  const timeMs = text.startsWith("now")
    ? parseRelativeTime(text.slice("now".length).replaceAll(" ", ""), nowMs, timeZone, isEnd)
    : parseAbsoluteTime(text, timeZone);
  return timeMs >= 0 && timeMs < MAX_TIME_MS ? Math.round(timeMs) : undefined;
}

function parseRelativeTime(steps: string, nowMs: number, timeZone: string, isEnd: boolean): number {
  if (steps.replace(RELATIVE_STEP, "") !== "") return Number.NaN;

  // Calendar arithmetic uses the wall clock, because a day can have 23 or 25 hours.
  const isCalendar = /[yQM]|\/[wd]/.test(steps);
  const offsetMs = steps.includes("/") || isCalendar ? zoneOffsetMs(nowMs, timeZone) : 0;
  let clockMs = nowMs + offsetMs;
  for (const [, sign, amount = "", unit] of steps.matchAll(RELATIVE_STEP)) {
    clockMs = unit ? roundClock(clockMs, unit, isEnd) : shiftClock(clockMs, sign === "-" ? -1 : 1, amount);
  }

  // The server can use its roll-ups only if the range ends at a whole second.
  clockMs += Number(isEnd && steps.includes("/"));
  return isCalendar ? fromWallClock(clockMs, timeZone) : clockMs - offsetMs;
}

function shiftClock(clockMs: number, sign: number, amount: string): number {
  const months = UNIT_MONTHS[amount.slice(-1)];
  if (!months) return clockMs + sign * (parseDuration(amount) ?? Number.NaN);

  // A month before March 31 is the last day of February.
  const date = new Date(clockMs);
  const month = date.getUTCMonth() + sign * months * Number.parseInt(amount, 10);
  const lastDay = new Date(Date.UTC(date.getUTCFullYear(), month + 1, 0)).getUTCDate();
  return date.setUTCMonth(month, Math.min(date.getUTCDate(), lastDay));
}

/** Returns the first or, with `isEnd`, the last millisecond of the period that contains a time. */
function roundClock(clockMs: number, unit: string, isEnd: boolean): number {
  const round = (value: number, size: number): number => (Math.floor(value / size) + Number(isEnd)) * size;
  const months = UNIT_MONTHS[unit];
  const date = new Date(clockMs);
  const boundaryMs = months
    ? Date.UTC(date.getUTCFullYear(), round(date.getUTCMonth(), months))
    : FIRST_MONDAY_MS + round(clockMs - FIRST_MONDAY_MS, UNIT_MS[unit as keyof typeof UNIT_MS]);
  return boundaryMs - Number(isEnd);
}

function parseAbsoluteTime(text: string, timeZone: string): number {
  if (/^\d+(\.\d+)?$/.test(text)) {
    const value = Number(text);
    if (value < 1e11) return value * 1000;
    return value / (value < 1e14 ? 1 : value < 1e17 ? 1e3 : 1e6);
  }
  const [, date, clock = "00:00", offset] = DATE_TIME.exec(text) ?? [];
  const parsedMs = Date.parse(`${date}T${clock}${offset?.toUpperCase() ?? "Z"}`);
  // `Date.parse` accepts a day such as February 30 and moves it to the next month.
  if (Number.isNaN(parsedMs) || !new Date(`${date}`).toISOString().startsWith(`${date}`)) return Number.NaN;
  return offset ? parsedMs : fromWallClock(parsedMs, timeZone);
}

/** Converts a time on the clock of `timeZone`, which is given as if that zone were UTC. */
function fromWallClock(clockMs: number, timeZone: string): number {
  if (!(clockMs >= 0 && clockMs < MAX_TIME_MS)) return Number.NaN;

  // The second lookup corrects the offset near a daylight saving transition.
  return clockMs - zoneOffsetMs(clockMs - zoneOffsetMs(clockMs, timeZone), timeZone);
}

const formatters = new Map<string, Intl.DateTimeFormat>();

/** Returns the formatter of a time zone. Throws a RangeError if the zone is unknown. */
function formatterFor(timeZone: string): Intl.DateTimeFormat {
  const formatter =
    formatters.get(timeZone) ??
    // The Swedish locale writes dates as ISO 8601 does.
    new Intl.DateTimeFormat("sv-SE", { timeZone, dateStyle: "short", timeStyle: "medium" });
  formatters.set(timeZone, formatter);
  return formatter;
}

export function isTimeZone(name: string): boolean {
  try {
    formatterFor(name);
    return true;
  } catch {
    return false;
  }
}

export function zoneOffsetMs(timeMs: number, timeZone: string): number {
  const wallClockMs = Date.parse(`${formatDateTime(timeMs, timeZone).replace(" ", "T")}Z`);
  return wallClockMs - Math.floor(timeMs / 1000) * 1000;
}

/** Formats `2026-05-01 10:00:00`, or `2026-05-01 10:00:00.123` with `hasMillis`. */
export function formatDateTime(timeMs: number, timeZone: string, hasMillis = false): string {
  const text = formatterFor(timeZone).format(timeMs);
  return hasMillis ? `${text}.${String(Math.floor(timeMs) % 1000).padStart(3, "0")}` : text;
}

/** Formats `10:00:00`, or `10:00:00.123` with `hasMillis`. */
export function formatClock(timeMs: number, timeZone: string, hasMillis = false): string {
  return formatDateTime(timeMs, timeZone, hasMillis).slice(11);
}

/** Formats an elapsed time in its largest unit, such as `12 min`. */
export function formatElapsed(ms: number): string {
  if (ms < UNIT_MS.m) return `${Math.max(0, Math.floor(ms / 1000))} s`;
  if (ms < 2 * UNIT_MS.h) return `${Math.floor(ms / UNIT_MS.m)} min`;
  return ms < 2 * UNIT_MS.d ? `${Math.floor(ms / UNIT_MS.h)} h` : `${Math.floor(ms / UNIT_MS.d)} d`;
}

/** Returns the smallest round step that divides the range into at most `maxPoints` intervals. */
export function chooseStepMs({ startMs, endMs }: TimeRange, maxPoints: number, minStepMs = 1000): number {
  const wantedMs = Math.max(minStepMs, (endMs - startMs) / maxPoints);
  return (
    STEPS_MS.find((stepMs) => stepMs >= wantedMs) ?? Math.ceil(wantedMs / (12 * UNIT_MS.h)) * 12 * UNIT_MS.h
  );
}

/** Returns a nanosecond timestamp as text, because a JavaScript number would round it. */
export function msToNanos(timeMs: number): string {
  return String(BigInt(Math.round(timeMs)) * 1_000_000n);
}

export function nanosToMs(nanos: string | bigint): number {
  return Number(BigInt(nanos) / 1000n) / 1000;
}
