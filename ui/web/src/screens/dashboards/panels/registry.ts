// The panel types, and the check for features that they do not support.

import type { ComponentType } from "react";
import { prepareFrames } from "../data/overrides";
import { getReducer } from "../data/reducers";
import { type PanelJson, requireFeature, UnsupportedError } from "../model/schema";
import { type PanelQuery, planQueries, type QueryContext } from "../model/targets";
import { BarChartView, HistogramView } from "./BarViews";
import { HeatmapView, SeriesView } from "./ChartViews";
import { StateView } from "./StateView";
import { LogsView, TableView } from "./TableViews";
import { BarGaugeView, GaugeView, PieView, StatView } from "./ValueViews";
import type { ViewProps } from "./viewProps";

export const VIEWS: Record<string, ComponentType<ViewProps>> = {
  timeseries: SeriesView,
  stat: StatView,
  gauge: GaugeView,
  bargauge: BarGaugeView,
  piechart: PieView,
  barchart: BarChartView,
  histogram: HistogramView,
  "state-timeline": StateView,
  "status-history": StateView,
  table: TableView,
  heatmap: HeatmapView,
  logs: LogsView,
};

/** Returns the queries of a panel. Throws before any query is sent if the panel cannot show correct values. */
export function planPanel(panel: PanelJson, context: QueryContext, width: number): PanelQuery[] {
  if (panel.type === "text") return [];
  if (panel.libraryPanel && !panel.targets)
    throw new UnsupportedError(`library panel "${panel.libraryPanel.name}", which the file does not contain`);
  requireFeature(VIEWS, "panel type", String(panel.type));

  const { reduceOptions, legend } = panel.options ?? {};
  for (const name of [...(reduceOptions?.calcs ?? []), ...(legend?.calcs ?? [])]) getReducer(name);
  prepareFrames([], panel, context.variables);
  return planQueries(panel, context, width);
}
