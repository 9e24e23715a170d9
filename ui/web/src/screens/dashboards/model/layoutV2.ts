// Flattens the nested layouts of schema v2 to the rows and the grid of the classic model. A tab becomes a row.

import { clamp } from "../../../lib/numbers";
import { GRID_COLUMNS, GRID_GAP, ROW_HEIGHT, type Section, stackSections } from "./layout";
import { lookup, type PanelJson } from "./schema";
import type { Resource, VariableSpec } from "./schemaV2";

/** The heights of an auto grid's rows, in pixels. */
const AUTO_ROW_HEIGHTS = { short: 168, standard: 320, tall: 512 };
const DEFAULT_AUTO_COLUMNS = 3;

interface Repeat {
  value: string;
  direction?: string;
  maxPerRow?: number;
}

type Conditions = Resource<{ items?: unknown[] }>;

interface ItemSpec {
  conditionalRendering?: Conditions;
  element: { name: string };
  x?: number;
  y?: number;
  width?: number;
  height?: number;
  repeat?: Repeat;
}

/** A row or a tab. */
interface GroupSpec {
  conditionalRendering?: Conditions;
  title?: string;
  collapse?: boolean;
  hideHeader?: boolean;
  repeat?: Repeat;
  layout?: Layout;
  variables?: Resource<VariableSpec>[];
}

/** The first alpha version has rows among the items of a grid. */
interface GridRowSpec extends Pick<GroupSpec, "title" | "repeat"> {
  y?: number;
  collapsed?: boolean;
  elements?: Resource<ItemSpec>[];
}

export type Layout = Resource<{
  items?: Resource<ItemSpec & GridRowSpec>[];
  rows?: Resource<GroupSpec>[];
  tabs?: Resource<GroupSpec>[];
  maxColumnCount?: number;
  rowHeightMode?: string;
  rowHeight?: number;
}>;

interface LayoutContext {
  findPanel(name: string): PanelJson;
  /** Moves a variable of a row or a tab to the dashboard. Returns false if a different one has its name. */
  addVariable(variable: Resource<VariableSpec>): boolean;
}

/** Keeps the conditions for the report of ignored options. Grafana also exports groups without a condition. */
function keepConditions(group: Conditions | undefined): object | undefined {
  return group?.spec?.items?.length ? { conditionalRendering: group.spec } : undefined;
}

function toGridPanels({ kind, spec }: Layout, context: LayoutContext): PanelJson[] {
  const { items = [], maxColumnCount, rowHeightMode = "standard", rowHeight } = spec;
  const maxColumns = clamp(maxColumnCount || DEFAULT_AUTO_COLUMNS, 1, GRID_COLUMNS);
  const columns = Math.min(maxColumns, items.length);
  const pixels = lookup(AUTO_ROW_HEIGHTS, rowHeightMode) ?? rowHeight ?? AUTO_ROW_HEIGHTS.standard;
  const autoSize = { w: Math.floor(GRID_COLUMNS / columns), h: Math.ceil(pixels / (ROW_HEIGHT + GRID_GAP)) };
  const isAuto = kind === "AutoGridLayout";

  return items.map(({ spec: item }, index) => {
    const { element, x = 0, y = 0, width = 12, height = 8, repeat, conditionalRendering, ...rest } = item;
    const gridPos = isAuto
      ? { x: (index % columns) * autoSize.w, y: Math.floor(index / columns) * autoSize.h, ...autoSize }
      : { x, y, w: width, h: height };
    const repetition = repeat && {
      repeat: repeat.value,
      repeatDirection: repeat.direction,
      maxPerRow: isAuto ? maxColumns : repeat.maxPerRow,
    };
    return {
      ...context.findPanel(element?.name),
      ...rest,
      ...keepConditions(conditionalRendering),
      ...repetition,
      gridPos,
    };
  });
}

function toRow(group: GroupSpec, parent: PanelJson | undefined, context: LayoutContext): PanelJson {
  const {
    title,
    collapse,
    hideHeader,
    repeat,
    layout: _layout,
    variables = [],
    conditionalRendering,
    ...rest
  } = group;
  const titles = [parent?.title, !hideHeader && title].filter(Boolean);
  const shadowing = variables.filter((variable) => !context.addVariable(variable));
  return {
    ...parent,
    ...rest,
    ...keepConditions(conditionalRendering),
    ...(shadowing.length > 0 && { variables: shadowing.map(({ spec }) => spec.name) }),
    // A classic row repeats for one variable only.
    ...(repeat && parent?.repeat && { outerRepeat: parent.repeat }),
    type: "row",
    title: titles.join(" / "),
    collapsed: titles.length > 0 && !!(parent?.collapsed || collapse),
    hideHeader: titles.length === 0,
    repeat: repeat?.value ?? parent?.repeat,
  };
}

function toGridSections(layout: Layout, row: PanelJson | undefined, context: LayoutContext): Section[] {
  const all = layout.spec.items ?? [];
  const items = all.filter(({ kind }) => kind !== "GridLayoutRow");
  const gridRows = all.filter((item) => !items.includes(item)).map(({ spec }) => spec);

  const sections = gridRows
    .sort((a, b) => (a.y ?? 0) - (b.y ?? 0))
    .map(({ title, collapsed, repeat, elements }) => ({
      row: toRow({ title, collapse: collapsed, repeat }, row, context),
      panels: toGridPanels({ ...layout, spec: { items: elements } }, context),
    }));
  return [
    { row, panels: toGridPanels({ ...layout, spec: { ...layout.spec, items } }, context) },
    ...sections,
  ];
}

function toSections(
  layout: Layout | undefined,
  row: PanelJson | undefined,
  context: LayoutContext,
): Section[] {
  if (!layout) return [{ row, panels: [] }];
  if (layout.kind === "GridLayout" || layout.kind === "AutoGridLayout")
    return toGridSections(layout, row, context);

  const { rows, tabs } = layout.spec;
  const groups = rows ?? tabs;
  if (!groups) return [{ row, panels: [{ type: layout.kind }] }];

  return groups.flatMap(({ spec }, index) => {
    // Only the first tab is open.
    const group = tabs ? { ...spec, collapse: index > 0 } : spec;
    return toSections(spec.layout, toRow(group, row, context), context);
  });
}

export function fromLayout(layout: Layout | undefined, context: LayoutContext): PanelJson[] {
  return stackSections(toSections(layout, undefined, context));
}
