// The parts of the mean request: the service's own code and each dependency.

import type { ReactElement, ReactNode } from "react";
import type { TimeSpent } from "../../api/generated";
import { EntityLink } from "../../components/EntityLink";
import { Swatch } from "../../components/status";
import { type ColorToken, cssColor, seriesColor } from "../../lib/colors";
import { formatNumber, formatPercent, formatSeconds } from "../../lib/format";
import { entityKey } from "../entities/entities";

const OWN_CODE = "Own code";

function partKey({ target }: TimeSpent): string {
  return target ? entityKey(target) : "";
}

function partName({ target }: TimeSpent): string {
  return target?.name ?? OWN_CODE;
}

/** Returns a color that depends only on the service's dependencies, and not on their current order. */
function partColor(part: TimeSpent, legend: readonly TimeSpent[]): ColorToken {
  const keys = legend.map(partKey).filter(Boolean).sort();
  const index = keys.indexOf(partKey(part));
  return index < 0 ? "--neutral-fill" : seriesColor(index);
}

function describePart(part: TimeSpent): string {
  const calls = part.target ? `, ${formatNumber(part.calls)} calls per request` : "";
  return `${partName(part)}: ${formatSeconds(part.seconds)}${calls}`;
}

interface TimeSpentBarProps {
  /** The largest part comes first. */
  parts: readonly TimeSpent[];
  /** The parts of the whole service, which determine the colors. */
  legend: readonly TimeSpent[];
}

/** A stacked bar, followed by the largest part in words. */
export function TimeSpentBar({ parts, legend }: TimeSpentBarProps): ReactNode {
  const [largest] = parts;
  const totalSeconds = parts.reduce((sum, { seconds }) => sum + seconds, 0);
  if (!largest || totalSeconds === 0) return null;

  return (
    <span className="time-spent">
      <span className="share-bar" role="img" aria-label={parts.map(describePart).join("; ")}>
        {parts.map((part) => (
          <span
            key={partKey(part)}
            title={describePart(part)}
            style={{
              width: `${(part.seconds / totalSeconds) * 100}%`,
              background: cssColor(partColor(part, legend)),
            }}
          />
        ))}
      </span>
      <span className="secondary truncate">
        {formatPercent(largest.seconds / totalSeconds)} {partName(largest)}
      </span>
    </span>
  );
}

export function TimeSpentLegend({ parts }: { parts: readonly TimeSpent[] }): ReactElement {
  return (
    <ul className="time-spent-legend row wrap" aria-label="Time per request">
      <li className="secondary">Mean time per request</li>
      {parts.map((part) => (
        <li key={partKey(part)} className="row" title={describePart(part)}>
          <Swatch color={partColor(part, parts)} />
          {part.target ? <EntityLink entity={part.target} /> : OWN_CODE}
          <span className="secondary numeric">{formatSeconds(part.seconds)}</span>
        </li>
      ))}
    </ul>
  );
}
