// Converts between the frames that panels draw and those of `@grafana/data`.

import { type Field as DataField, type DataFrame, type FieldType, getFieldDisplayName } from "@grafana/data";
import type { FieldConfig } from "../model/schema";
import { type Field, type Frame, toCell } from "./frames";

function toDataField({ name, sourceName, type, values, labels }: Field): DataField {
  const config = labels || name !== sourceName ? { displayNameFromDS: name } : {};
  return { name: sourceName, type: type as FieldType, values, labels, config };
}

export function toDataFrame({ refId, fields }: Frame): DataFrame {
  return { refId, fields: fields.map(toDataField), length: fields[0]?.values.length ?? 0 };
}

/** Booleans, enumerations and objects become text. `config` has the options that transformations have set. */
export function fromDataField(field: DataField, frame: DataFrame, frames: DataFrame[]): Field {
  const { displayNameFromDS: _legend, type: typeConfig, ...config } = field.config;
  const enumTexts = field.type === "enum" ? typeConfig?.enum?.text : undefined;
  const isNumeric = field.type === "time" || field.type === "number";
  const isPlain = isNumeric && field.values.findIndex((value) => typeof value !== "number") < 0;
  return {
    name: getFieldDisplayName(field, frame, frames),
    sourceName: field.name,
    type: isNumeric ? (field.type as Field["type"]) : "string",
    values: isPlain
      ? field.values
      : Array.from(field.values, (value) => toCell(enumTexts ? enumTexts[value] : value)),
    labels: field.labels,
    config: config as FieldConfig,
  };
}

export function fromDataFrames(frames: DataFrame[]): Frame[] {
  return frames.map((frame) => ({
    refId: frame.refId ?? "",
    fields: frame.fields.map((field) => fromDataField(field, frame, frames)),
  }));
}
