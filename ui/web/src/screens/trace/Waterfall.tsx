// The time ruler and the tree of rows. Only the visible rows are rendered.

import { useVirtualizer } from "@tanstack/react-virtual";
import { type KeyboardEvent, type MouseEvent, type ReactElement, useEffect, useRef } from "react";
import { Button } from "../../components/Button";
import { EmptyState } from "../../components/status";
import { clamp } from "../../lib/numbers";
import { useElementSize } from "../../lib/useElementSize";
import { setParams } from "../../state/url";
import { chooseTicks, toPercent } from "./timeline";
import type { Interval, Span } from "./trace";
import type { RowTree } from "./useRowTree";
import { ROW_HEIGHT, rowElementId, WaterfallRow } from "./WaterfallRow";

const MIN_TICK_SPACING = 72;
const PAGE_ROWS = 20;

interface WaterfallProps {
  tree: RowTree;
  view: Interval;
  criticalPath: ReadonlyMap<Span, Interval[]>;
  /** A change scrolls back to the selected row. */
  revealCount: number;
}

/** Implements the keys of the ARIA tree pattern. `index` is that of the selected row, or -1 if it is hidden. */
function handleKey(event: KeyboardEvent, tree: RowTree, index: number): void {
  if (event.altKey || event.ctrlKey || event.metaKey) return;
  const { rows } = tree;
  const row = rows[index];
  const canToggle = !!row?.hasChildren && !tree.matches;
  function moveTo(target: number): void {
    const next = rows[clamp(target, 0, rows.length - 1)];
    if (next) tree.select(next);
  }
  const actions: Record<string, () => void> = {
    ArrowDown: () => moveTo(index + 1),
    ArrowUp: () => moveTo(index - 1),
    PageDown: () => moveTo(index + PAGE_ROWS),
    PageUp: () => moveTo(index - PAGE_ROWS),
    Home: () => moveTo(0),
    End: () => moveTo(rows.length - 1),
    ArrowLeft: () =>
      canToggle && tree.isExpanded(row) ? tree.toggle(row) : row?.parent && tree.select(row.parent),
    ArrowRight: () =>
      canToggle && !tree.isExpanded(row)
        ? tree.toggle(row)
        : rows[index + 1]?.parent === row && moveTo(index + 1),
    Enter: () => setParams({ details: "" }, { replace: true }),
  };
  if (!Object.hasOwn(actions, event.key)) return;
  event.preventDefault();
  actions[event.key]?.();
}

function handleClick({ target, currentTarget }: MouseEvent<HTMLElement>, tree: RowTree): void {
  if (!(target instanceof Element)) return;
  // The tree holds the focus, because a row is removed when it scrolls out of view.
  currentTarget.focus();
  const row = tree.rows[Number(target.closest<HTMLElement>("[data-index]")?.dataset.index)];
  if (!row) return;
  if (row.type === "group" || target.closest(".trace-chevron")) tree.toggle(row);
  else tree.select(row);
}

export function Waterfall({ tree, view, criticalPath, revealCount }: WaterfallProps): ReactElement {
  const { rows, selected } = tree;
  const scroller = useRef<HTMLDivElement>(null);
  const [rulerRef, { width }] = useElementSize();
  const ticks = chooseTicks(view, width / MIN_TICK_SPACING);
  const virtualizer = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 10,
    // The rows after the selected one, such as its log lines, stay in view.
    scrollPaddingStart: 2 * ROW_HEIGHT,
    scrollPaddingEnd: 4 * ROW_HEIGHT,
  });
  const items = virtualizer.getVirtualItems();
  const selectedIndex = selected ? rows.indexOf(selected) : -1;
  useEffect(
    () => virtualizer.scrollToIndex(Math.max(0, selectedIndex)),
    [virtualizer, selectedIndex, revealCount],
  );

  if (rows.length === 0) {
    return (
      <EmptyState
        title="Nothing matches"
        action={<Button onPress={() => setParams({ search: "" })}>Clear the search</Button>}
      >
        The search covers services, span names, IDs, attributes and log lines.
      </EmptyState>
    );
  }
  return (
    <>
      <div className="trace-ruler trace-columns secondary" aria-hidden>
        <span>Operation and service</span>
        <div ref={rulerRef} className="trace-track">
          {ticks.map(({ timeNs, label }) => (
            <span key={timeNs} className="trace-tick" style={{ left: `${toPercent(timeNs, view)}%` }}>
              {label}
            </span>
          ))}
        </div>
      </div>
      <div
        ref={scroller}
        className="trace-tree"
        role="tree"
        aria-label="Spans"
        aria-activedescendant={
          items.some(({ index }) => index === selectedIndex) ? rowElementId(selectedIndex) : undefined
        }
        tabIndex={0}
        onKeyDown={(event) => handleKey(event, tree, selectedIndex)}
        onClick={(event) => handleClick(event, tree)}
      >
        <div style={{ height: virtualizer.getTotalSize(), paddingTop: items[0]?.start }}>
          <div className="trace-grid trace-columns" aria-hidden>
            <span />
            <div className="trace-track">
              {ticks.map(({ timeNs }) => (
                <span key={timeNs} className="trace-tick" style={{ left: `${toPercent(timeNs, view)}%` }} />
              ))}
            </div>
          </div>
          {items.map(({ index }) => {
            const row = rows[index];
            return row && <WaterfallRow key={row.key} {...{ row, index, tree, view, criticalPath }} />;
          })}
        </div>
      </div>
    </>
  );
}
