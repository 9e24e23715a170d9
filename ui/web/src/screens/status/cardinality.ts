// Converts the responses of the cardinality APIs to one form.

import { formatCount } from "../../lib/format";

export interface LabelValuesData {
  series_count_total: number;
  labels: {
    label_values_count: number;
    cardinality: { label_value: string; series_count: number; series_count_before: number }[];
  }[];
}

export interface LabelNamesData {
  label_names_count: number;
  label_values_count_total: number;
  cardinality: { label_name: string; label_values_count: number }[];
}

export interface TsdbData {
  headStats: { numSeries: number; numLabelPairs: number };
  seriesCountByLabelValuePair: { name: string; value: number }[];
}

export interface CountRow {
  name: string;
  count: number;
  /** The change of `count` over the selected period. */
  growth?: number;
}

export interface CountList {
  /** The rows with the highest counts. */
  rows: CountRow[];
  /** The number of rows, including those that the server left out. */
  rowCount: number;
  /** The count that corresponds to a share of 100%. */
  total: number;
}

export function listValues({ labels: [label], series_count_total }: LabelValuesData): CountList {
  const rows = (label?.cardinality ?? []).map(({ label_value, series_count, series_count_before }) => ({
    name: label_value,
    count: series_count,
    growth: series_count - series_count_before,
  }));
  return { rows, rowCount: label?.label_values_count ?? 0, total: series_count_total };
}

export function listLabels(data: LabelNamesData): CountList {
  const rows = data.cardinality.map((label) => ({ name: label.label_name, count: label.label_values_count }));
  return { rows, rowCount: data.label_names_count, total: data.label_values_count_total };
}

export function listPairs({ headStats, seriesCountByLabelValuePair }: TsdbData): CountList {
  const rows = seriesCountByLabelValuePair.map(({ name, value }) => ({ name, count: value }));
  return { rows, rowCount: headStats.numLabelPairs, total: headStats.numSeries };
}

export function formatGrowth(change: number): string {
  return `${change > 0 ? "+" : ""}${formatCount(change)}`;
}
