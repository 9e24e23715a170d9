// The state of a live tail: its newest lines, and the position from which it resumes without duplicates.

import type { LogRecord } from "../../api/logs";

export const MAX_TAIL_LINES = 10_000;
const MAX_TAIL_CHARACTERS = 32_000_000;

/** An object of the tail API that is not a line. */
export interface TailStatus {
  resume?: string;
  resume_timestamp?: string;
  warning?: string;
  dropped?: { start: string; end: string };
  end?: "duration" | "shutdown" | "error";
  error?: string;
}

export interface TailSnapshot {
  /** The line that arrived last comes first, however old its timestamp is. */
  records: readonly LogRecord[];
  /** The number of lines received so far, including those that no longer fit. */
  received: number;
  warning?: string;
  /** The period that includes all lines that the server skipped. */
  dropped?: TailStatus["dropped"];
}

export class TailBuffer {
  /** The `resume` parameter for the next request. */
  resume: string | undefined;
  private state: TailSnapshot = { records: [], received: 0 };
  private pending: LogRecord[] = [];
  /** The timestamps of the lines that the server would send again after a resume, by cursor. */
  private readonly seen = new Map<string, string>();

  add(object: LogRecord | TailStatus): void {
    if ("line" in object) {
      if (!this.seen.has(object.cursor)) this.pending.push(object);
      this.seen.set(object.cursor, object.timestamp);
      return;
    }
    const { resume, resume_timestamp: resumeTimestamp = "", warning, dropped } = object;
    if (resume || warning) this.state = { ...this.state, warning };
    if (dropped) {
      // A period of late lines can precede the periods that were reported earlier.
      const earlier = this.state.dropped ?? dropped;
      const [start = ""] = [earlier.start, dropped.start].sort();
      const [, end = ""] = [earlier.end, dropped.end].sort();
      this.state = { ...this.state, dropped: { start, end } };
    }
    this.resume = resume ?? this.resume;
    for (const [cursor, timestamp] of this.seen) if (timestamp < resumeTimestamp) this.seen.delete(cursor);
  }

  /** Returns the current state, which keeps its identity until something arrives. */
  snapshot(): TailSnapshot {
    if (this.pending.length === 0) return this.state;
    const records: LogRecord[] = [];
    let characters = 0;
    for (const record of [...this.pending.reverse(), ...this.state.records]) {
      if (records.length === MAX_TAIL_LINES || characters > MAX_TAIL_CHARACTERS) break;
      records.push(record);
      characters += record.line.length;
    }
    this.state = { ...this.state, records, received: this.state.received + this.pending.length };
    this.pending = [];
    return this.state;
  }
}
