// A time chart for screens whose tables must not wait for the code of the charts.

import type { ReactElement } from "react";
import type { TimeChartProps } from "../charts/chartTypes";
import { lazyComponent } from "../lib/lazyComponent";

const TimeChart = lazyComponent(async () => ({ default: (await import("../charts/TimeChart")).TimeChart }));

export function LazyTimeChart(props: TimeChartProps & { height: number }): ReactElement {
  return (
    <TimeChart
      {...props}
      fallback={<div className="skeleton" aria-busy style={{ height: props.height }} />}
    />
  );
}
