// Marks changes on charts.

import { useMemo } from "react";
import { useChanges } from "../api/changes";
import type { Change, ServiceId } from "../api/generated";
import type { TimeRange } from "../lib/time";
import type { ChartMarker } from "./chartTypes";

export function toChangeMarker({ time, service, version, kind }: Change): ChartMarker {
  return { timeMs: time * 1000, label: `${service} ${version ?? kind.replace("_", " ")}`, subject: service };
}

/** Loads the markers for the changes of the selected environment, or of one service. */
export function useChangeMarkers(range: TimeRange, service?: ServiceId): ChartMarker[] {
  const changes = useChanges(range, service).response?.data.changes;
  return useMemo(() => changes?.map(toChangeMarker) ?? [], [changes]);
}
