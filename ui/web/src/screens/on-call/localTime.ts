// Converts between times and the wall clock of a time zone, for schedules and forms.

import { formatDateTime, MINUTE_MS, parseDuration, parseTime, zoneOffsetMs } from "../../lib/time";

const WEEKDAYS = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/** Keeps the end of a silence within the years that dates can represent. */
const MAX_DURATION = "5200w";

/**
 * The value of a date and time field. A prefilled value is Unix milliseconds, and stays the same instant if the time zone
 * changes. An entered value is wall-clock text.
 */
export type TimeInput = number | string;

/** Returns the text of a `datetime-local` input, such as `2026-05-01T10:00`. */
export function toInputText(input: TimeInput, timeZone: string): string {
  return typeof input === "string" ? input : formatDateTime(input, timeZone).slice(0, 16).replace(" ", "T");
}

/** Returns undefined if the text is incomplete, or if a daylight saving transition skips that time. */
export function resolveInput(input: TimeInput, timeZone: string): number | undefined {
  if (typeof input === "number") return input;
  const timeMs = parseTime(input, 0, timeZone);
  return timeMs !== undefined && toInputText(timeMs, timeZone) === input ? timeMs : undefined;
}

/** Formats `Fri 1 May`, with the year if it is not the current one. */
export function formatDay(timeMs: number, timeZone: string, nowMs = Date.now()): string {
  const date = new Date(timeMs + zoneOffsetMs(timeMs, timeZone));
  const day = `${WEEKDAYS[date.getUTCDay()]} ${date.getUTCDate()} ${MONTHS[date.getUTCMonth()]}`;
  return date.getUTCFullYear() === new Date(nowMs).getUTCFullYear() ? day : `${day} ${date.getUTCFullYear()}`;
}

/** Formats `Fri 1 May 10:00`. */
export function formatMinute(timeMs: number, timeZone: string, nowMs = Date.now()): string {
  return `${formatDay(timeMs, timeZone, nowMs)} ${toInputText(timeMs, timeZone).slice(-5)}`;
}

/** Formats `Fri 1 May 10:00 UTC+2`, which is unambiguous also in an hour that a transition repeats. */
export function formatWithOffset(timeMs: number, timeZone: string, nowMs = Date.now()): string {
  const offset = Math.round(zoneOffsetMs(timeMs, timeZone) / MINUTE_MS);
  const [hours, minutes] = [Math.floor(Math.abs(offset) / 60), Math.abs(offset) % 60];
  const suffix = `${offset < 0 ? "-" : "+"}${hours}${minutes ? `:${minutes}` : ""}`;
  return `${formatMinute(timeMs, timeZone, nowMs)} UTC${offset ? suffix : ""}`;
}

/** Parses a duration of at least a second. */
export function parseDurationInput(text: string): number | undefined {
  const durationMs = parseDuration(text.replaceAll(" ", "").toLowerCase()) ?? 0;
  return durationMs >= 1000 && durationMs <= (parseDuration(MAX_DURATION) ?? 0)
    ? Math.round(durationMs)
    : undefined;
}
