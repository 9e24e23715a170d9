// Arranges the panels of a dashboard in rows on a grid of 24 columns, and expands repeats.

import { clamp } from "../../../lib/numbers";
import type { Variable, Variables } from "./interpolate";
import type { DashboardJson, GridPosition, LegacyRow, PanelJson } from "./schema";

export const GRID_COLUMNS = 24;
export const ROW_HEIGHT = 30;
export const GRID_GAP = 8;
export const DEFAULT_POSITION: GridPosition = { x: 0, y: 0, w: 12, h: 8 };
const MAX_REPETITIONS = 100;

/** A row and its panels. The panels above the first row form a section without a row. */
export interface Section {
  row?: PanelJson;
  panels: PanelJson[];
}

/** A panel or a row, with the values of one repetition. */
export interface Repetition {
  key: string;
  variables: Variables;
}

export interface PlacedPanel extends Repetition {
  panel: PanelJson;
  position: GridPosition;
}

export function positionOf({ gridPos }: PanelJson): GridPosition {
  const { x, y, w, h } = { ...DEFAULT_POSITION, ...gridPos };
  const width = clamp(Math.round(w) || 1, 1, GRID_COLUMNS);
  const left = clamp(Math.round(x) || 0, 0, GRID_COLUMNS - width);
  return { x: left, y: Number(y) || 0, w: width, h: clamp(Math.round(h) || 1, 1, 200) };
}

function sortPanels(panels: readonly PanelJson[] | undefined): PanelJson[] {
  return (panels ?? [])
    .filter((panel) => panel && !panel.repeatPanelId)
    .sort((a, b) => positionOf(a).y - positionOf(b).y || positionOf(a).x - positionOf(b).x);
}

function fromLegacyRow(row: LegacyRow, hasHeadings: boolean): Section {
  const next = { x: 0, y: 0 };
  const panels = sortPanels(row.panels).map((json) => {
    const { span, height, ...panel } = json as NonNullable<LegacyRow["panels"]>[number];
    const w = Math.floor((span || 4) * 2);
    const pixels = Number.parseInt(String(height || row.height), 10) || 250;
    const h = Math.max(3, Math.ceil(pixels / (ROW_HEIGHT + GRID_GAP)));
    if (next.x + w > GRID_COLUMNS) Object.assign(next, { x: 0, y: next.y + h });

    const gridPos = { ...next, w, h };
    next.x += w;
    return { ...panel, gridPos };
  });
  const heading = { type: "row", title: row.title, collapsed: row.collapse, repeat: row.repeat };
  return { row: hasHeadings ? heading : undefined, panels };
}

export function toSections({ panels, rows }: DashboardJson): Section[] {
  if (!panels?.length && rows?.length) {
    const hasHeadings = rows.some((row) => row.showTitle || row.collapse || row.repeat);
    return rows.filter((row) => !row.repeatRowId).map((row) => fromLegacyRow(row, hasHeadings));
  }

  const sections: Section[] = [{ panels: [] }];
  for (const panel of sortPanels(panels)) {
    if (panel.type === "row") sections.push({ row: panel, panels: sortPanels(panel.panels) });
    else sections.at(-1)?.panels.push(panel);
  }
  return sections.filter(({ row, panels }) => row || panels.length > 0);
}

/**
 * Returns one repetition for each selected value of the variable that a panel or a row repeats. One last repetition
 * stands for the values beyond `MAX_REPETITIONS`, and its queries fail with the reason.
 */
export function repeat(panel: PanelJson | undefined, { key, variables }: Repetition): Repetition[] {
  const name = panel?.repeat ?? "";
  const variable = variables.get(name);
  if (!variable?.selected.length) return [{ key, variables }];

  const copies: Variable[] = variable.selected
    .slice(0, MAX_REPETITIONS)
    .map((option) => ({ ...variable, selected: [option], isAll: false }));
  const omitted = variable.selected.length - copies.length;
  if (omitted > 0) {
    const text = `${omitted} more`;
    const error = `only the first ${MAX_REPETITIONS} values are repeated; select fewer values`;
    copies.push({ ...variable, selected: [{ text, value: text }], isAll: false, error });
  }
  return copies.map((copy) => ({
    key: `${key}/${copy.selected[0]?.value}`,
    variables: new Map(variables).set(name, copy),
  }));
}

/** Expands repeats, and moves each panel up until it touches another. */
export function placePanels(panels: readonly PanelJson[], section: Repetition): PlacedPanel[] {
  const heights: number[] = new Array(GRID_COLUMNS).fill(0);
  return panels.flatMap((panel, index) => {
    const copies = repeat(panel, { ...section, key: `${section.key}.${index}` });
    const isSpread = copies.length > 1 && panel.repeatDirection !== "v";
    const perRow = clamp(Math.floor(panel.maxPerRow || 4), 1, Math.min(copies.length, GRID_COLUMNS));
    const spreadWidth = Math.floor(GRID_COLUMNS / perRow);

    return copies.map((copy, number) => {
      const spread = isSpread && { x: (number % perRow) * spreadWidth, w: spreadWidth };
      const { x, w, h } = { ...positionOf(panel), ...spread };
      const y = Math.max(...heights.slice(x, x + w));
      heights.fill(y + h, x, x + w);
      return { ...copy, panel, position: { x, y, w, h } };
    });
  });
}

/** Returns all rows and panels as one list without overlaps, which is the form that the editor changes. */
export function flattenPanels(dashboard: DashboardJson): PanelJson[] {
  return stackSections(toSections(dashboard));
}

export function stackSections(sections: readonly Section[]): PanelJson[] {
  const flat: PanelJson[] = [];
  for (const { row, panels } of sections) {
    if (row) flat.push({ ...row, panels: [], gridPos: { x: 0, y: bottomOf(flat), w: GRID_COLUMNS, h: 1 } });
    const top = bottomOf(flat);
    for (const { panel, position } of placePanels(sortPanels(panels), { key: "", variables: new Map() }))
      flat.push({ ...panel, gridPos: { ...panel.gridPos, ...position, y: top + position.y } });
  }
  return flat;
}

/** Reverses `flattenPanels`: moves the panels below a collapsed row into that row. */
export function withPanels(dashboard: DashboardJson, flat: PanelJson[]): DashboardJson {
  const { rows: _rows, ...rest } = dashboard;
  const panels = toSections({ ...rest, panels: flat }).flatMap(({ row, panels }) => {
    if (!row) return panels;
    return row.collapsed ? [{ ...row, panels }] : [row, ...panels];
  });
  // Grafana converts `rows` into `panels` for older schema versions, which would discard the panels.
  return { ...rest, panels, schemaVersion: Math.max(16, rest.schemaVersion ?? 0) };
}

/** Adds a panel to the right of the lowest panels if it fits there, and otherwise below them. */
export function appendPanel(flat: readonly PanelJson[], panel: PanelJson): PanelJson[] {
  const id = Math.max(0, ...flat.map((other) => Number(other.id) || 0)) + 1;
  const position = positionOf(panel);

  // The repetitions of a panel can take the whole width.
  const taken = flat.map((other) => ({
    ...positionOf(other),
    ...(other.repeat && { x: 0, w: GRID_COLUMNS }),
  }));
  const top = Math.max(0, ...taken.map(({ y }) => y));
  const right = Math.max(0, ...taken.filter(({ y, h }) => y + h > top).map(({ x, w }) => x + w));
  const corner = right + position.w <= GRID_COLUMNS ? { x: right, y: top } : { x: 0, y: bottomOf(flat) };

  return [...flat, { ...panel, id, gridPos: { ...position, ...corner } }];
}

function bottomOf(panels: readonly PanelJson[]): number {
  return Math.max(0, ...panels.map(positionOf).map(({ y, h }) => y + h));
}
