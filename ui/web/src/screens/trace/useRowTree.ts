// The selected, expanded and matching rows of the waterfall. This state is in the URL.

import { useDeferredValue, useMemo } from "react";
import { setParams, useParam, useParamList } from "../../state/url";
import { listAncestors, listVisibleRows, type Row, searchRows } from "./rows";

/** Keeps the URL short. Older changes are forgotten. */
const MAX_TOGGLED_ROWS = 100;

export interface RowTree {
  /** The visible rows. */
  rows: Row[];
  selected: Row | undefined;
  /** The rows that match the search, or undefined without a search. */
  matches: ReadonlySet<Row> | undefined;
  isAllCollapsed: boolean;
  isExpanded(row: Row): boolean;
  select(row: Row): void;
  /** Expands or collapses a row, and selects it. */
  toggle(row: Row): void;
  setAllCollapsed(isCollapsed: boolean): void;
}

/** Returns the row with `key`. The key of a log line or group that is gone selects its span. */
function findRow(rows: readonly Row[], key: string): Row | undefined {
  const [spanId] = key.split(".");
  return rows.find((row) => row.key === key) ?? rows.find((row) => row.key === spanId);
}

export function useRowTree(allRows: readonly Row[], defaultKey: string): RowTree {
  const key = useParam("span").toLowerCase();
  const search = useDeferredValue(useParam("search").trim());
  const isAllCollapsed = useParam("collapse") === "all";
  // The keys of the rows that are not in their default state.
  const toggledKeys = useParamList("toggle");
  const selected = useMemo(
    () => findRow(allRows, key) ?? findRow(allRows, defaultKey),
    [allRows, key, defaultKey],
  );
  const found = useMemo(() => (search ? searchRows(allRows, search) : undefined), [allRows, search]);

  return useMemo(() => {
    const toggled = new Set(toggledKeys);
    const ancestors = new Set(listAncestors(selected));
    const isExpandedInUrl = (row: Row): boolean =>
      (row.type === "span" && !(isAllCollapsed && row.parent)) !== toggled.has(row.key);
    // The selected row is always visible, and so is every match.
    const isExpanded = (row: Row): boolean => !!found || ancestors.has(row) || isExpandedInUrl(row);

    function update(row: Row, changed: readonly Row[]): void {
      // Rows that were expanded to reveal the previous selection stay expanded.
      const revealed = found ? [] : [...ancestors].filter((ancestor) => !isExpandedInUrl(ancestor));
      const keys = new Set(toggled);
      for (const { key } of [...revealed.reverse(), ...changed]) if (!keys.delete(key)) keys.add(key);
      setParams({ span: row.key, toggle: [...keys].slice(-MAX_TOGGLED_ROWS) }, { replace: true });
    }

    return {
      rows: found?.rows ?? listVisibleRows(allRows, isExpanded),
      selected,
      matches: found?.matches,
      isAllCollapsed,
      isExpanded,
      select: (row) => update(row, []),
      toggle: (row) => update(row, found || !row.hasChildren ? [] : [row]),
      setAllCollapsed: (isCollapsed) => {
        const root = [...ancestors].at(-1) ?? selected;
        setParams({
          collapse: isCollapsed ? "all" : "",
          toggle: "",
          span: (isCollapsed ? root : selected)?.key,
        });
      },
    };
  }, [allRows, selected, found, toggledKeys, isAllCollapsed]);
}
