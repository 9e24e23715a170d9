// A flame graph with the root at the top. Only the frames in view are rendered.

import {
  type KeyboardEvent,
  type ReactElement,
  useId,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
} from "react";
import type { FlameGraphData, ProfileFunction } from "../../api/generated";
import { unitFormatter } from "../../api/profiles";
import { ChartTooltip, TooltipRow } from "../../charts/ChartTooltip";
import { type ColorToken, cssColor, seriesColor } from "../../lib/colors";
import { clip, formatPercent } from "../../lib/format";
import { useElementSize } from "../../lib/useElementSize";
import {
  type FlameFrame,
  type FrameBox,
  formatShareChange,
  hashText,
  layOutRows,
  shareChange,
  stepFrame,
  toShare,
} from "./flameTree";

const ROW_HEIGHT = 22;
const OVERSCAN_ROWS = 10;
const MIN_FRAME_WIDTH_PX = 2;
const MIN_LABEL_WIDTH_PX = 28;
export const MAX_NAME_LENGTH = 300;
/** A share that changes by this much gets the strongest color. */
const FULL_COLOR_CHANGE = 0.2;
export const [GROWN_COLOR, SHRUNK_COLOR]: [ColorToken, ColorToken] = ["--series-1", "--series-0"];

interface FlameGraphProps {
  data: FlameGraphData;
  /** The frame that takes the whole width. */
  focus: FlameFrame;
  /** If it is set, the frames of other functions are gray. */
  highlighted: ReadonlySet<ProfileFunction> | undefined;
  /** Called with the frame to zoom into, or without one to reset the zoom. */
  onZoom(frame?: FlameFrame): void;
}

/** The frame under the pointer or the keyboard cursor. `x` is the pointer's position as a fraction of the width. */
interface FrameCursor {
  frame: FlameFrame;
  x?: number;
}

export function FlameGraph({ data, focus, highlighted, onZoom }: FlameGraphProps): ReactElement {
  const id = useId();
  const scroller = useRef<HTMLDivElement>(null);
  const [sizeRef, { width, height }] = useElementSize();
  const [topRow, setTopRow] = useState(0);
  const [cursor, setCursor] = useState<FrameCursor>();
  const rows = useMemo(() => layOutRows(focus, MIN_FRAME_WIDTH_PX / Math.max(1, width)), [focus, width]);
  const active = cursor && rows[cursor.frame.depth]?.find(({ frame }) => frame === cursor.frame);
  useLayoutEffect(() => revealRow(scroller.current, focus.depth), [focus]);

  const firstRow = Math.max(0, topRow - OVERSCAN_ROWS);
  const endRow = topRow + Math.ceil(height / ROW_HEIGHT) + OVERSCAN_ROWS;
  const visible = useMemo(() => rows.slice(firstRow, endRow).flat(), [rows, firstRow, endRow]);
  // Moving the cursor must not render thousands of frames again.
  const items = useMemo(
    () =>
      visible.map((box, index) => (
        <FrameItem
          key={index}
          {...{ box, index, data, highlighted }}
          id={frameId(id, box)}
          graphWidth={width}
        />
      )),
    [visible, data, highlighted, id, width],
  );
  const boxAt = (target: EventTarget): FrameBox | undefined =>
    visible[Number((target as HTMLElement).dataset.index)];

  function handleKey(event: KeyboardEvent): void {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const from = active?.frame ?? focus;
    if (event.key === "Enter") onZoom(from);
    else if (event.key === "Escape" && focus.parent) onZoom();
    else if (event.key.startsWith("Arrow")) {
      const frame = stepFrame(rows, from, event.key) ?? from;
      setCursor({ frame });
      revealRow(scroller.current, frame.depth);
    } else return;
    event.preventDefault();
  }
  return (
    <div ref={sizeRef} className="flame-graph">
      <div
        ref={scroller}
        role="tree"
        aria-label="Flame graph"
        aria-activedescendant={active && visible.includes(active) ? frameId(id, active) : undefined}
        tabIndex={0}
        onScroll={({ currentTarget }) => setTopRow(Math.floor(currentTarget.scrollTop / ROW_HEIGHT))}
        onKeyDown={handleKey}
        onFocus={({ currentTarget }) =>
          currentTarget.matches(":focus-visible") && setCursor({ frame: focus })
        }
        onBlur={() => setCursor(undefined)}
        onClick={({ target }) => boxAt(target) && onZoom(boxAt(target)?.frame)}
        onPointerMove={({ target, currentTarget, clientX }) => {
          const x = (clientX - currentTarget.getBoundingClientRect().left) / currentTarget.clientWidth;
          const frame = boxAt(target)?.frame;
          setCursor(frame && { frame, x });
        }}
        onPointerLeave={() => setCursor(undefined)}
      >
        <div className="flame-frames" style={{ height: rows.length * ROW_HEIGHT }}>
          {items}
          {active && (
            <div className="flame-cursor" style={boxStyle(active)}>
              <ChartTooltip x={((cursor.x ?? active.left) - active.left) / active.width} y={0.6}>
                <FrameValues data={data} frame={active.frame} />
              </ChartTooltip>
            </div>
          )}
        </div>
      </div>
    </div>
  );
}

function frameId(prefix: string, { frame }: FrameBox): string {
  return `${prefix}-${frame.depth}-${frame.pathHash}`;
}

function revealRow(scroller: HTMLElement | null, depth: number): void {
  if (!scroller) return;
  // Two more rows show whether the frame has callees.
  const minTop = (depth + 3) * ROW_HEIGHT - scroller.clientHeight;
  scroller.scrollTop = Math.min(depth * ROW_HEIGHT, Math.max(scroller.scrollTop, minTop));
}

function boxStyle({ frame, left, width }: FrameBox): { top: number; left: string; width: string } {
  return { top: frame.depth * ROW_HEIGHT, left: `${left * 100}%`, width: `${width * 100}%` };
}

/** Colors a frame by its file, or in a diff by the change of its share. */
function frameColor(data: FlameGraphData, { node, function: profiled }: FlameFrame): string | undefined {
  const tint = (color: ColorToken, percent: number): string =>
    `color-mix(in srgb, ${cssColor(color)} ${percent}%, var(--hover))`;
  if (!profiled) return undefined;
  if (data.baseline_total === undefined)
    return tint(seriesColor(hashText(profiled.file || profiled.name) >>> 16), 32);
  const change = shareChange(data, node.total, node.baseline_total);
  // The square root keeps small changes visible.
  const strength = Math.sqrt(Math.min(1, Math.abs(change) / FULL_COLOR_CHANGE));
  return tint(change > 0 ? GROWN_COLOR : SHRUNK_COLOR, Math.round(strength * 45));
}

interface FrameItemProps extends Pick<FlameGraphProps, "data" | "highlighted"> {
  box: FrameBox;
  id: string;
  index: number;
  graphWidth: number;
}

function FrameItem({ box, id, index, data, highlighted, graphWidth }: FrameItemProps): ReactElement {
  const { frame } = box;
  const isMatch = frame.function && highlighted?.has(frame.function);
  const isDimmed = highlighted && !isMatch;
  const [name, value] = [clip(frame.name, MAX_NAME_LENGTH), unitFormatter(data.unit)(frame.node.total)];
  return (
    // biome-ignore lint/a11y/useFocusableInteractive: the tree keeps the focus and sets aria-activedescendant.
    <div
      id={id}
      role="treeitem"
      aria-level={frame.depth + 1}
      aria-label={`${name}, ${value}`}
      data-index={index}
      className={`flame-frame ${isMatch ? "match" : ""} ${isDimmed ? "dimmed" : ""}`}
      style={{ ...boxStyle(box), backgroundColor: isDimmed ? undefined : frameColor(data, frame) }}
    >
      {box.width * graphWidth >= MIN_LABEL_WIDTH_PX && (frame.parent ? name : `${name} (${value})`)}
    </div>
  );
}

function FrameValues({ data, frame }: { data: FlameGraphData; frame: FlameFrame }): ReactElement {
  const { node, function: profiled } = frame;
  const describe = (value = 0, total = 0): string =>
    `${unitFormatter(data.unit)(value)} (${formatPercent(toShare(value, total))})`;
  return (
    <>
      <strong className="flame-name">{clip(frame.name, MAX_NAME_LENGTH)}</strong>
      {profiled?.file && <span>{clip(profiled.file, MAX_NAME_LENGTH)}</span>}
      {!profiled && frame.parent && <span>Small frames that the server has merged</span>}
      <TooltipRow name="Total" value={describe(node.total, data.total)} isActive />
      <TooltipRow name="Self" value={describe(node.self, data.total)} isActive />
      {data.baseline_total !== undefined && (
        <>
          <TooltipRow name="Baseline total" value={describe(node.baseline_total, data.baseline_total)} />
          <TooltipRow name="Baseline self" value={describe(node.baseline_self, data.baseline_total)} />
          <TooltipRow
            name="Change of the total's share"
            value={formatShareChange(shareChange(data, node.total, node.baseline_total))}
            isActive
          />
        </>
      )}
    </>
  );
}
