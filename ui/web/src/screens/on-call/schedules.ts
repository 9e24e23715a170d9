// Combines the shifts and gaps of a schedule, and validates the period of an override.

import type { OnCallGap, OnCallSchedule, OnCallShift } from "../../api/generated";
import type { TimeRange } from "../../lib/time";
import { resolveInput, type TimeInput } from "./localTime";

/** A shift, or a gap if it has no person. */
export interface ScheduleEntry extends TimeRange {
  person?: string;
  isOverride: boolean;
}

export function toTimeRange({ start, end }: OnCallShift | OnCallGap): TimeRange {
  return { startMs: Date.parse(start), endMs: Date.parse(end) };
}

/** Returns the shifts and gaps in chronological order. */
export function toEntries({ shifts, gaps }: Pick<OnCallSchedule, "shifts" | "gaps">): ScheduleEntry[] {
  return [
    ...shifts.map((shift) => ({
      ...toTimeRange(shift),
      person: shift.person,
      isOverride: !!shift.override_id,
    })),
    ...gaps.map((gap) => ({ ...toTimeRange(gap), isOverride: false })),
  ].sort((a, b) => a.startMs - b.startMs);
}

export interface PeriodCheck {
  /** Present if both fields are valid. */
  range?: TimeRange;
  startError?: string;
  endError?: string;
}

export function checkPeriod(start: TimeInput, end: TimeInput, timeZone: string, nowMs: number): PeriodCheck {
  const [startMs, endMs] = [resolveInput(start, timeZone), resolveInput(end, timeZone)];
  const invalid = `Enter a date and time that exists in ${timeZone}.`;
  if (startMs === undefined) return { startError: invalid };
  if (endMs === undefined) return { endError: invalid };
  if (endMs <= startMs) return { endError: "The end must be after the start." };
  return endMs <= nowMs ? { endError: "The end must be in the future." } : { range: { startMs, endMs } };
}
