// A legend that explains the colors of bars or states.

import type { ReactNode } from "react";
import { CHARACTER_WIDTH } from "../../../charts/axes";
import { Swatch } from "../../../components/status";
import type { ColorToken } from "../../../lib/colors";
import type { PanelJson } from "../model/schema";

const LINE_HEIGHT = 18;
const MAX_LINES = 3;
/** The width of a swatch and the gaps around it. */
const ENTRY_PADDING = 36;

export interface KeyEntry {
  name: string;
  color: ColorToken;
}

/** Returns 0 if the panel hides its legend. */
export function colorKeyHeight({ options }: PanelJson, entries: KeyEntry[], width: number): number {
  if (options?.legend?.showLegend === false || options?.legend?.displayMode === "hidden") return 0;
  const textWidth = entries.reduce((sum, { name }) => sum + name.length * CHARACTER_WIDTH + ENTRY_PADDING, 0);
  return Math.min(MAX_LINES, Math.ceil(textWidth / width)) * LINE_HEIGHT;
}

export function ColorKey({ entries, height }: { entries: KeyEntry[]; height: number }): ReactNode {
  if (height === 0) return null;
  return (
    <div className="dashboard-key" style={{ height, lineHeight: `${LINE_HEIGHT}px` }}>
      {entries.map(({ name, color }, index) => (
        <span key={index} className="row">
          <Swatch color={color} />
          {name}
        </span>
      ))}
    </div>
  );
}
