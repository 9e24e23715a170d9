// Runs the PromQL and LogQL annotation queries of a dashboard, whose events become markers on its charts.

import type { ApiResponse, RequestOptions } from "../../../api/client";
import type { ChartMarker } from "../../../charts/chartTypes";
import { clip, type Labels } from "../../../lib/format";
import { interpolate } from "../model/interpolate";
import { type AnnotationJson, annotationQuery } from "../model/schema";
import { planQueries, type QueryContext } from "../model/targets";
import { toColor } from "./display";
import { formatTemplate, numberFields, toPoints } from "./frames";
import { loadPanelData } from "./load";

const DEFAULT_STEP = "1m";
const MAX_POINTS = 1000;
const MAX_LINES = 100;
const MAX_LABEL_LENGTH = 80;

async function loadAnnotation(
  json: AnnotationJson,
  context: QueryContext,
  options: RequestOptions,
): Promise<ApiResponse<ChartMarker[]>> {
  const { name, datasource, titleFormat, textFormat, useValueForTime, iconColor } = json;
  const { expr, interval } = annotationQuery(json);
  const targets = [{ expr, interval: interval || DEFAULT_STEP, maxLines: MAX_LINES }];
  const response = await loadPanelData(planQueries({ datasource, targets }, context, MAX_POINTS), options);
  const { frames, records, queries } = response.data;

  function toMarker(timeMs: number, labels: Labels = {}, line?: string): ChartMarker {
    const title = formatTemplate(interpolate(titleFormat || textFormat, context.variables), labels);
    return {
      timeMs,
      label: clip(title || line || String(name), MAX_LABEL_LENGTH),
      color: toColor(iconColor),
    };
  }

  // An event starts where a series becomes nonzero.
  const events = frames.flatMap((frame) =>
    numberFields(frame).flatMap((field) => {
      const active = toPoints(frame, field).filter(([, value]) => value);
      const starts = active.filter(
        ([timeMs], index) => timeMs - (active[index - 1]?.[0] ?? -Infinity) > Number(queries[0]?.stepMs),
      );
      const times = useValueForTime
        ? new Set(active.map(([, value]) => value))
        : starts.map(([timeMs]) => Math.max(timeMs, context.range.startMs));
      return [...times].map((timeMs) => toMarker(timeMs, field.labels));
    }),
  );
  const lines = records.map(({ timestamp, labels, line }) => toMarker(Date.parse(timestamp), labels, line));
  return { ...response, data: [...events, ...lines] };
}

/** A failed query becomes a warning, because the panels are correct without its markers. */
export async function loadAnnotations(
  annotations: AnnotationJson[],
  context: QueryContext,
  options: RequestOptions,
): Promise<ApiResponse<ChartMarker[]>> {
  const responses = await Promise.all(
    annotations.map(async (json) => {
      const { data, warnings } = await loadAnnotation(json, context, options).catch((error: Error) => ({
        data: [],
        warnings: [error.message],
      }));
      return { data, warnings: warnings.map((warning) => `Annotation ${json.name}: ${warning}`) };
    }),
  );
  return {
    data: responses.flatMap(({ data }) => data),
    warnings: responses.flatMap(({ warnings }) => warnings),
    durationMs: 0,
  };
}
