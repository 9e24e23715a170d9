// The state timeline panel, and the status history panel, which draws each sample separately.

import { type ReactElement, useMemo, useState } from "react";
import { CHARACTER_WIDTH, timeFraction, timeTicks } from "../../../charts/axes";
import { cssColor } from "../../../lib/colors";
import { clip, formatCount } from "../../../lib/format";
import { clamp } from "../../../lib/numbers";
import { formatDateTime } from "../../../lib/time";
import { describeColors, type State, type StateRow, toStateRows } from "../data/states";
import { ColorKey, colorKeyHeight } from "./ColorKey";
import { type SelectedValue, Selection } from "./Selection";
import { NoData } from "./ValueViews";
import type { ViewProps } from "./viewProps";

const MAX_ROWS = 100;
/** A continuous color scheme has too many colors for a legend. */
const MAX_KEY_ENTRIES = 12;
const AXIS_HEIGHT = 16;
const MIN_ROW_HEIGHT = 16;
const TICK_SPACING = 90;
const MIN_STATE_WIDTH = 5;

export function StateView({
  title,
  panel,
  frames,
  queries,
  range,
  stepMs,
  size,
  timeZone,
}: ViewProps): ReactElement {
  const [selection, setSelection] = useState<SelectedValue>();
  const { mergeValues = true, showValue } = panel.options ?? {};
  const isHistory = panel.type === "status-history";
  const hasSteps = queries.every(({ language, kind }) => language !== "sql" && kind === "range");
  const minDurationMs = (MIN_STATE_WIDTH * (range.endMs - range.startMs)) / size.width;
  const maxDurationMs = hasSteps ? stepMs : Infinity;
  const mergesEqual = mergeValues && !isHistory;

  const all = useMemo(
    () => toStateRows(frames, { range, minDurationMs, maxDurationMs, mergesEqual, timeZone }),
    [frames, range, minDurationMs, maxDurationMs, mergesEqual, timeZone],
  );
  const colors = useMemo(() => describeColors(all), [all]);
  if (colors.length === 0) return <NoData panel={panel} />;

  const rows = all.slice(0, MAX_ROWS);
  const keyHeight = colors.length <= MAX_KEY_ENTRIES ? colorKeyHeight(panel, colors, size.width) : 0;
  const available = size.height - AXIS_HEIGHT - keyHeight;
  const rowHeight = Math.max(MIN_ROW_HEIGHT, Math.floor(available / rows.length));
  const longestName = Math.max(...rows.map(({ field }) => field.name.length));
  const nameLength = clamp(longestName, 1, Math.floor((0.35 * size.width) / CHARACTER_WIDTH));
  const left = nameLength * CHARACTER_WIDTH + 8;
  const timeAt = (timeMs: number): number => left + timeFraction(range, timeMs) * (size.width - left);
  const ticks = timeTicks(range, Math.floor((size.width - left) / TICK_SPACING), timeZone);

  function renderState({ field }: StateRow, state: State): ReactElement {
    const x = timeAt(state.startMs);
    const fullWidth = timeAt(state.endMs) - x;
    const width = Math.max(1, isHistory ? fullWidth - 2 : fullWidth);
    const period = [state.startMs, state.endMs]
      .map((timeMs) => formatDateTime(timeMs, timeZone))
      .join(" to ");
    const text = `${field.name}: ${state.text}${state.isMixed ? " and other values" : ""}, ${period}`;
    const hasText = showValue !== "never" && width > state.text.length * CHARACTER_WIDTH + 8;
    return (
      <g
        key={state.row}
        onPointerUp={() => setSelection({ text, links: field.getLinks?.(state.cell, state.text, state.row) })}
      >
        <title>{text}</title>
        <rect
          className="state"
          x={x}
          y={1}
          width={width}
          height={rowHeight - 3}
          color={cssColor(state.color)}
        />
        {hasText && (
          <text x={x + 4} y={rowHeight / 2}>
            {state.text}
          </text>
        )}
      </g>
    );
  }

  return (
    <>
      <div className="dashboard-states" style={{ maxHeight: available }}>
        <svg
          className="dashboard-plot"
          width={size.width}
          height={rows.length * rowHeight}
          aria-label={title || "States"}
        >
          {rows.map((row, index) => (
            <g key={index} transform={`translate(0 ${index * rowHeight})`}>
              <text x={left - 6} y={rowHeight / 2} textAnchor="end">
                {clip(row.field.name, nameLength)}
              </text>
              {row.states.map((state) => renderState(row, state))}
            </g>
          ))}
        </svg>
        {all.length > rows.length && (
          <p className="secondary">{formatCount(all.length - rows.length)} more series</p>
        )}
      </div>
      <svg className="dashboard-plot" width={size.width} height={AXIS_HEIGHT} aria-hidden>
        {ticks.map(({ value, label }) => (
          <text
            key={value}
            x={Math.min(timeAt(value), size.width - (label.length * CHARACTER_WIDTH) / 2)}
            y={AXIS_HEIGHT / 2}
            textAnchor="middle"
          >
            {label}
          </text>
        ))}
      </svg>
      <ColorKey entries={colors} height={keyHeight} />
      {selection && <Selection {...selection} onClose={() => setSelection(undefined)} />}
    </>
  );
}
