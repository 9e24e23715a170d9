// A one-line legend that explains the colors of bars or states.

import type { ReactElement } from "react";
import { Swatch } from "../../../components/status";
import type { ColorToken } from "../../../lib/colors";
import type { PanelJson } from "../model/schema";

export const KEY_HEIGHT = 20;

export function hasColorKey({ options }: PanelJson): boolean {
  return options?.legend?.showLegend !== false && options?.legend?.displayMode !== "hidden";
}

export function ColorKey({ entries }: { entries: { name: string; color: ColorToken }[] }): ReactElement {
  return (
    <div className="dashboard-key" style={{ height: KEY_HEIGHT }}>
      {entries.map(({ name, color }, index) => (
        <span key={index} className="row">
          <Swatch color={color} />
          {name}
        </span>
      ))}
    </div>
  );
}
