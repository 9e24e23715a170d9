// Parses and formats times and durations. Times are Unix milliseconds unless a name says otherwise.

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;
const UNIT_MS = { w: 7 * DAY_MS, d: DAY_MS, h: HOUR_MS, m: MINUTE_MS, s: 1000, ms: 1 } as const;
const DURATION_PART = /(\d+(?:\.\d+)?)(ms|[smhdw])/g;
const DATE_TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?\s*(Z|[+-]\d\d:\d\d)?$/i;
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
 * without an offset is in `timeZone`.
 */
export function parseTime(input: string, nowMs: number, timeZone: string): number | undefined {
  const timeMs = parseUncheckedTime(input.trim(), nowMs, timeZone);
  return timeMs >= 0 && timeMs < MAX_TIME_MS ? Math.round(timeMs) : undefined;
}

function parseUncheckedTime(text: string, nowMs: number, timeZone: string): number {
  const relative = /^now(?:\s*([+-])\s*(.+))?$/.exec(text);
  if (relative) {
    const [, sign, duration = "0s"] = relative;
    return nowMs + (sign === "-" ? -1 : 1) * (parseDuration(duration) ?? Number.NaN);
  }
  if (/^\d+(\.\d+)?$/.test(text)) {
    const value = Number(text);
    if (value < 1e11) return value * 1000;
    return value / (value < 1e14 ? 1 : value < 1e17 ? 1e3 : 1e6);
  }
  const [, date, clock = "00:00", offset] = DATE_TIME.exec(text) ?? [];
  const parsedMs = Date.parse(`${date}T${clock}${offset?.toUpperCase() ?? "Z"}`);
  // `Date.parse` accepts a day such as February 30 and moves it to the next month.
  if (Number.isNaN(parsedMs) || !new Date(`${date}`).toISOString().startsWith(`${date}`)) return Number.NaN;
  if (offset || parsedMs < 0) return parsedMs;
  // The second lookup corrects the offset near a daylight saving transition.
  return parsedMs - zoneOffsetMs(parsedMs - zoneOffsetMs(parsedMs, timeZone), timeZone);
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
