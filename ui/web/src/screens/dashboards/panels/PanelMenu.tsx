// The menu of a panel: full screen, CSV export, and the links that explore its queries.

import { Download, Ellipsis, Maximize2, Search } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import { LANGUAGE_SCREENS } from "../../../api/series";
import { toSeriesTable } from "../../../charts/seriesTable";
import { IconButton } from "../../../components/Button";
import { ActionMenu, ModalDialog } from "../../../components/Overlay";
import { downloadCsv } from "../../../lib/browser";
import type { CsvCell } from "../../../lib/csv";
import { formatDateTime } from "../../../lib/time";
import { useTimeZone } from "../../../state/timeRange";
import { openHref, screenHref, useParam } from "../../../state/url";
import { type Frame, numberFields, rowIndexes, timeField } from "../data/frames";
import type { PanelData } from "../data/load";
import { prepareFrames } from "../data/overrides";
import { toPanelSeries } from "./chartSeries";
import type { ViewProps } from "./viewProps";

interface PanelMenuProps extends Pick<ViewProps, "title" | "panel" | "variables" | "queries"> {
  data: PanelData | undefined;
  /** The panel to show in full screen. */
  children: ReactNode;
}

/** Joins several series by time. Other frames follow each other, each with its header. */
function toTable(frames: Frame[], timeZone: string): CsvCell[][] {
  const isSeries = (frame: Frame): boolean =>
    !!timeField(frame) && numberFields(frame).length === frame.fields.length - 1;
  if (frames.length > 1 && frames.every(isSeries))
    return toSeriesTable(toPanelSeries(frames, timeZone), timeZone);

  return frames.flatMap((frame) => {
    const fields = frame.fields.filter(({ config }) => !config?.custom?.hidden);
    const header = fields.map(({ name, type }) => (type === "time" ? `${name} (${timeZone})` : name));
    const rows = rowIndexes(frame).map((row) =>
      fields.map(({ type, values }) => {
        const cell = values[row];
        const isTime = type === "time" && Number.isFinite(cell);
        return isTime ? formatDateTime(Number(cell), timeZone, Number(cell) % 1000 !== 0) : cell;
      }),
    );
    return [header, ...rows];
  });
}

export function PanelMenu({
  title,
  panel,
  variables,
  queries,
  data,
  children,
}: PanelMenuProps): ReactElement {
  const timeZone = useTimeZone();
  // A dialog would cover the Related panel, so opening that panel ends full screen.
  const related = useParam("related");
  const [openedWith, setOpenedWith] = useState<string>();
  if (openedWith !== undefined && openedWith !== related) setOpenedWith(undefined);

  const actions = [
    { label: "Full screen", icon: Maximize2, run: () => setOpenedWith(related) },
    data && {
      label: "Download CSV",
      icon: Download,
      run: () => downloadCsv(title, toTable(prepareFrames(data.frames, panel, variables), timeZone)),
    },
    ...queries.map(({ refId, language, text }) => ({
      label: `Explore query ${refId}`,
      icon: Search,
      run: () => openHref(screenHref(LANGUAGE_SCREENS[language], { q: text })),
    })),
  ];
  return (
    <>
      <ActionMenu trigger={<IconButton isSmall icon={Ellipsis} label="Panel options" />} actions={actions} />
      {openedWith !== undefined && (
        <ModalDialog title={title || "Panel"} isFullScreen onClose={() => setOpenedWith(undefined)}>
          <div className="fill dashboard-full-screen">{children}</div>
        </ModalDialog>
      )}
    </>
  );
}
