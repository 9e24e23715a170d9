// Frames, the tables in which query results pass through transformations to a panel.

import type { SeriesPoint, TimeSeries } from "../../../api/series";
import { formatLabels, type Labels } from "../../../lib/format";
import type { ResolvedLink } from "../model/links";
import { type FieldConfig, lookup } from "../model/schema";
import type { PanelQuery } from "../model/targets";

export type Cell = number | string | null;

export interface ValueRange {
  min: number;
  max: number;
}

export interface Field {
  /** The display name. */
  name: string;
  /** The name before legends and renaming, such as `Value`. Matchers accept both names. */
  sourceName: string;
  /** Times are Unix milliseconds. */
  type: "time" | "number" | "string";
  values: Cell[];
  labels?: Labels;
  config?: FieldConfig;
  /** The extremes of the panel's numbers, which are the default bounds. */
  range?: ValueRange;
  /** Returns the data links of a value with the display text `text`. A reduced value has no row. */
  getLinks?(cell: Cell, text: string, row?: number): ResolvedLink[];
}

export interface Frame {
  refId: string;
  fields: Field[];
  /** The interval between the rows of a SQL time series, which its query chooses. */
  stepMs?: number;
}

export function createField(name: string, type: Field["type"], values: Cell[]): Field {
  return { name, sourceName: name, type, values };
}

export function toCell(value: unknown): Cell {
  if (typeof value === "number" || typeof value === "string") return value;
  if (value === undefined || value === null) return null;
  return Array.isArray(value) ? value.join(", ") : JSON.stringify(value);
}

export function findField({ fields }: Frame, name: unknown): Field | undefined {
  return fields.find((field) => field.name === name) ?? fields.find((field) => field.sourceName === name);
}

export function timeField({ fields }: Frame): Field | undefined {
  return fields.find(({ type }) => type === "time");
}

export function numberFields({ fields }: Frame): Field[] {
  return fields.filter(({ type }) => type === "number");
}

/** Returns false for a field that an override hides from the chart. */
export function isDrawn({ config }: Field): boolean {
  return !config?.custom?.hideFrom?.viz;
}

export function rowIndexes({ fields }: Frame): number[] {
  return fields[0]?.values.map((_, index) => index) ?? [];
}

export function toPoints(frame: Frame, field: Field): SeriesPoint[] {
  const times = timeField(frame)?.values ?? [];
  return times.flatMap((time, row) => {
    const value = field.values[row];
    return typeof value === "number" ? [[Number(time), value] as const] : [];
  });
}

/** Returns one field for each label name, with one row for each label set. */
export function labelFields(rows: readonly Labels[]): Field[] {
  const names = [...new Set(rows.flatMap((labels) => Object.keys(labels)))].sort();
  return names.map((name) =>
    createField(
      name,
      "string",
      rows.map((labels) => lookup(labels, name) ?? ""),
    ),
  );
}

/** Replaces each `{{name}}` with the value of that label. */
export function formatTemplate(template: string, labels: Labels): string {
  return template.replace(/\{\{\s*(.+?)\s*\}\}/g, (_, label) => lookup(labels, label) ?? "");
}

function seriesName(labels: Labels, { legend, text }: PanelQuery): string {
  const isAuto = legend === "__auto";
  const name = isAuto ? "" : formatTemplate(legend, labels);
  const values = Object.values(labels);
  if (name) return name;
  if (values.length === 0) return text;
  return isAuto && values.length === 1 ? String(values[0]) : formatLabels(labels);
}

export function toSeriesFrame({ labels, points }: TimeSeries, query: PanelQuery, name?: string): Frame {
  const times = createField(
    "Time",
    "time",
    points.map((point) => point[0]),
  );
  const values = createField(
    labels.__name__ ?? "Value",
    "number",
    points.map((point) => point[1]),
  );
  return {
    refId: query.refId,
    fields: [times, { ...values, name: name ?? seriesName(labels, query), labels }],
  };
}

/** Returns one row per sample in the order of time, with the time, the labels and the value. */
export function toTableFrame(series: readonly TimeSeries[], refId: string, valueName: string): Frame {
  const rows = series.flatMap(({ labels, points }) => points.map((point) => ({ labels, point })));
  rows.sort((a, b) => a.point[0] - b.point[0]);

  const times = createField(
    "Time",
    "time",
    rows.map(({ point }) => point[0]),
  );
  const values = createField(
    valueName,
    "number",
    rows.map(({ point }) => point[1]),
  );
  return { refId, fields: [times, ...labelFields(rows.map(({ labels }) => labels)), values] };
}
