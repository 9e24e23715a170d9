// The box around a chart, with the menu for full screen, CSV export and comparison.

import { Download, EllipsisVertical, Maximize2 } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import { IconButton } from "../components/Button";
import { ActionMenu, ModalDialog } from "../components/Overlay";
import { downloadCsv } from "../lib/browser";
import { useElementSize } from "../lib/useElementSize";
import { useTimeZone } from "../state/timeRange";
import type { ChartFrameOptions, ChartSeries } from "./chartTypes";
import { useComparisonActions } from "./comparison";
import { toSeriesTable } from "./seriesTable";

export interface ChartView {
  height: number;
  /** Closes the full screen view. It is undefined in the normal view. */
  closeFullScreen?(): void;
}

interface ChartFrameProps extends ChartFrameOptions {
  /** Returns the series to export. */
  getSeries(): readonly Pick<ChartSeries, "name" | "points">[];
  children(view: ChartView): ReactNode;
}

export function ChartFrame(props: ChartFrameProps): ReactElement {
  const { label, height = 160, hasMenu = true, earlierQuery, getSeries, children } = props;
  const [isFullScreen, setIsFullScreen] = useState(false);
  const [fullScreenRef, fullScreenSize] = useElementSize();
  const timeZone = useTimeZone();
  const comparisons = useComparisonActions();
  const closeFullScreen = (): void => setIsFullScreen(false);

  const actions = [
    { label: "Full screen", icon: Maximize2, run: () => setIsFullScreen(true) },
    {
      label: "Download CSV",
      icon: Download,
      run: () => downloadCsv(label, toSeriesTable(getSeries(), timeZone)),
    },
    ...(earlierQuery ? comparisons : []),
  ];
  return (
    <div className="chart-frame" style={{ height }}>
      {children({ height })}
      {hasMenu && (
        <span className="chart-menu">
          <ActionMenu
            trigger={<IconButton isSmall icon={EllipsisVertical} label="Chart options" />}
            actions={actions}
          />
        </span>
      )}
      {isFullScreen && (
        <ModalDialog title={label} isFullScreen onClose={closeFullScreen}>
          <div ref={fullScreenRef} className="fill">
            {fullScreenSize.height > 0 && children({ height: fullScreenSize.height, closeFullScreen })}
          </div>
        </ModalDialog>
      )}
    </div>
  );
}
