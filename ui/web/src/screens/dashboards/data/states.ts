// Converts frames to the rows of a state timeline or a status history.

import { type ColorToken, seriesColor } from "../../../lib/colors";
import type { TimeRange } from "../../../lib/time";
import { createDisplay } from "./display";
import { type Cell, type Field, type Frame, isDrawn, rowIndexes, timeField } from "./frames";

/** A legend lists the states of one color up to this number, and otherwise their range. */
const MAX_LISTED_STATES = 3;

export interface State extends TimeRange {
  /** The row of the first sample. */
  row: number;
  cell: Cell;
  text: string;
  color: ColorToken;
  /** Whether the state has absorbed samples with another text. */
  isMixed?: boolean;
}

export interface StateRow {
  field: Field;
  states: State[];
}

export interface StateOptions {
  range: TimeRange;
  /** The longest time for which a sample is valid. */
  maxDurationMs: number;
  /** A shorter state absorbs the next one of the same color, because it would be too narrow to see. */
  minDurationMs: number;
  mergesEqual: boolean;
  timeZone: string;
}

export function toStateRows(
  frames: Frame[],
  { range, minDurationMs, maxDurationMs, mergesEqual, timeZone }: StateOptions,
): StateRow[] {
  const palette = new Map<string, ColorToken>();

  function toStates(field: Field, times: number[], rows: number[]): State[] {
    const display = createDisplay(field, timeZone);
    const hasNullState = field.config?.mappings?.some(({ type }) => type === "special");
    const durationMs = field.config?.custom?.spanNulls === true ? Infinity : maxDurationMs;

    const states: State[] = [];
    for (const [index, row] of rows.entries()) {
      const cell = field.values[row] ?? null;
      const timeMs = Number(times[row]);
      const startMs = Math.max(timeMs, range.startMs);
      const endMs = Math.min(times[rows[index + 1] ?? -1] ?? Infinity, timeMs + durationMs, range.endMs);
      if (endMs < startMs || (cell === null && !hasNullState)) continue;

      const { text, color = palette.get(text) ?? seriesColor(palette.size) } = display(cell);
      palette.set(text, color);

      const last = states.at(-1);
      const isMergeable =
        last && ((mergesEqual && last.text === text) || last.endMs - last.startMs < minDurationMs);
      if (!isMergeable || last.endMs !== startMs || last.color !== color) {
        states.push({ startMs, endMs, row, cell, text, color });
        continue;
      }
      last.endMs = endMs;
      last.isMixed ||= last.text !== text;
    }
    return states;
  }

  return frames.flatMap((frame) => {
    const times = timeField(frame)?.values.map(Number);
    if (!times) return [];

    const rows = rowIndexes(frame).sort((a, b) => Number(times[a]) - Number(times[b]));
    const fields = frame.fields.filter((field) => field.type !== "time" && isDrawn(field));
    return fields.map((field) => ({ field, states: toStates(field, times, rows) }));
  });
}

/** Returns one legend entry per color. */
export function describeColors(rows: StateRow[]): { name: string; color: ColorToken }[] {
  const states = rows.flatMap((row) => row.states).sort((a, b) => Number(a.cell) - Number(b.cell) || 0);
  const textsByColor = new Map<ColorToken, Set<string>>();
  for (const { color, text } of states)
    textsByColor.set(color, (textsByColor.get(color) ?? new Set<string>()).add(text));

  return [...textsByColor].map(([color, [...texts]]) => ({
    color,
    name: texts.length > MAX_LISTED_STATES ? `${texts[0]} to ${texts.at(-1)}` : texts.join(", "),
  }));
}
