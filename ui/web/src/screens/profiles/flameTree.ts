// Lays out a call tree as a flame graph. Nothing here recurses, because stacks can be thousands of frames deep.

import type { FlameGraphData, ProfileFunction, ProfileNode } from "../../api/generated";
import { ROOT_FUNCTION } from "../../api/profiles";

const FNV_OFFSET = 0x811c9dc5;
const FNV_PRIME = 0x01000193;

export interface FlameFrame {
  node: ProfileNode;
  /** Undefined for the root and for pruned frames. */
  function: ProfileFunction | undefined;
  name: string;
  /** A hash of the call path, which identifies the frame in the URL even if the data changes. */
  pathHash: number;
  parent: FlameFrame | undefined;
  children: FlameFrame[];
  depth: number;
  /** The left edge and the width, as fractions of the root's width. */
  left: number;
  width: number;
}

/** A frame on the screen. Its edge and width are fractions of the graph's width. */
export interface FrameBox {
  frame: FlameFrame;
  left: number;
  width: number;
}

export type ProfileSums = Pick<FlameGraphData, "total" | "baseline_total">;

export function hashText(text: string, seed = FNV_OFFSET): number {
  let hash = seed;
  for (let index = 0; index < text.length; index++)
    hash = Math.imul(hash ^ text.charCodeAt(index), FNV_PRIME);
  return hash >>> 0;
}

/** Returns the share of `value` in `total`, or 0 if either is missing. */
export function toShare(value = 0, total = 0): number {
  return total > 0 ? value / total : 0;
}

/** Returns how much a share has grown. Shares stay comparable if the two sides cover periods of different lengths. */
export function shareChange(sums: ProfileSums, value: number, baselineValue: number | undefined): number {
  return toShare(value, sums.total) - toShare(baselineValue, sums.baseline_total);
}

/** Formats a change of a share in percentage points. */
export function formatShareChange(change: number): string {
  const points = Number((Math.abs(change) * 100).toFixed(1));
  return `${points === 0 ? "" : change > 0 ? "+" : "−"}${points} pp`;
}

/** Returns the frames in preorder. In a diff, a frame's width is the mean of its shares on both sides. */
export function buildFrames(data: FlameGraphData): FlameFrame[] {
  const sides = Math.max(1, Number(data.total > 0) + Number((data.baseline_total ?? 0) > 0));
  const hashes = data.functions.map(({ name, file }) => hashText(`${name}\n${file}`));
  const frames: FlameFrame[] = [];
  for (const node of data.nodes) {
    const [parent, profiled] = [frames[node.parent], data.functions[node.function]];
    const previous = parent?.children.at(-1);
    const frame: FlameFrame = {
      node,
      function: profiled,
      name: profiled?.name ?? (node.function === ROOT_FUNCTION ? "total" : "other"),
      pathHash: hashText(`${parent?.pathHash}/${hashes[node.function]}`),
      parent,
      children: [],
      depth: parent ? parent.depth + 1 : 0,
      left: previous ? previous.left + previous.width : (parent?.left ?? 0),
      width: (toShare(node.total, data.total) + toShare(node.baseline_total, data.baseline_total)) / sides,
    };
    parent?.children.push(frame);
    frames.push(frame);
  }
  return frames;
}

/**
 * Returns the boxes of each depth, from left to right. `focus` and its callers take the whole width, and callees
 * narrower than `minWidth` are left out.
 */
export function layOutRows(focus: FlameFrame, minWidth: number): FrameBox[][] {
  const rows: FrameBox[][] = [];
  for (let frame: FlameFrame | undefined = focus; frame; frame = frame.parent) {
    rows.push([{ frame, left: 0, width: 1 }]);
  }
  rows.reverse();
  for (;;) {
    const row = (rows.at(-1) ?? [])
      .flatMap(({ frame }) => frame.children)
      .map((frame) => ({
        frame,
        left: (frame.left - focus.left) / focus.width,
        width: frame.width / focus.width,
      }))
      .filter(({ width }) => width >= minWidth);
    if (row.length === 0) return rows;
    rows.push(row);
  }
}

/** Returns the frame to which an arrow key leads: the caller, the widest callee, or a neighbor in the row. */
export function stepFrame(
  rows: readonly FrameBox[][],
  from: FlameFrame,
  key: string,
): FlameFrame | undefined {
  if (key === "ArrowUp") return from.parent;
  if (key === "ArrowDown") {
    const callees = (rows[from.depth + 1] ?? []).filter(({ frame }) => frame.parent === from);
    return callees.sort((a, b) => b.width - a.width)[0]?.frame;
  }
  const row = rows[from.depth] ?? [];
  return row[row.findIndex(({ frame }) => frame === from) + (key === "ArrowLeft" ? -1 : 1)]?.frame;
}

/** Returns the sum of the stacks that contain one of `functions`. A stack counts once, even with several matches. */
export function sumMatches(frames: readonly FlameFrame[], functions: ReadonlySet<ProfileFunction>): number {
  let [sum, matchDepth] = [0, Number.POSITIVE_INFINITY];
  for (const frame of frames) {
    if (frame.depth > matchDepth) continue;
    const isMatch = frame.function !== undefined && functions.has(frame.function);
    matchDepth = isMatch ? frame.depth : Number.POSITIVE_INFINITY;
    if (isMatch) sum += frame.node.total;
  }
  return sum;
}
