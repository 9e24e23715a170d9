// Selects the deployments and incidents that a panel marks.

import type { ChartMarker } from "../../../charts/chartTypes";
import type { Frame } from "./frames";

/** More markers than this hide the data of a small panel. */
const MAX_UNRELATED_MARKERS = 8;

/**
 * Returns all markers if there are few. Otherwise returns those whose subject appears in the panel's queries or
 * labels, or the newest if there are none.
 */
export function selectMarkers(
  markers: readonly ChartMarker[],
  queryTexts: readonly string[],
  frames: readonly Frame[],
): readonly ChartMarker[] {
  if (markers.length <= MAX_UNRELATED_MARKERS) return markers;

  const labelValues = frames.flatMap(({ fields }) =>
    fields.flatMap(({ labels }) => Object.values(labels ?? {})),
  );
  const words = new Set([...queryTexts, ...labelValues].flatMap((text) => text.split(/[^\w.-]+/)));
  const related = markers.filter(({ subject }) => subject && words.has(subject));
  if (related.length > 0) return related;

  return markers.toSorted((a, b) => b.timeMs - a.timeMs).slice(0, MAX_UNRELATED_MARKERS);
}
