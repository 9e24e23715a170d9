// The input of the components that draw the content of a panel.

import type { LogRecord } from "../../../api/logs";
import type { ChartMarker } from "../../../charts/chartTypes";
import type { TimeRange } from "../../../lib/time";
import type { ElementSize } from "../../../lib/useElementSize";
import type { Frame } from "../data/frames";
import type { Variables } from "../model/interpolate";
import type { PanelJson } from "../model/schema";
import type { PanelQuery } from "../model/targets";

export interface ViewProps {
  /** Distinguishes the panel's URL parameters from those of other panels. */
  id: string;
  title: string;
  panel: PanelJson;
  variables: Variables;
  /** The result after transformations and overrides. */
  frames: Frame[];
  records: LogRecord[];
  queries: PanelQuery[];
  range: TimeRange;
  /** The longest step of the queries. */
  stepMs: number;
  size: ElementSize;
  timeZone: string;
  markers: readonly ChartMarker[];
}
