// A list of names and values, such as the labels of an alert or the attributes of a span.

import { CircleMinus, CirclePlus } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { toHttpUrl } from "../lib/escape";
import { clip } from "../lib/format";
import { CopyButton, IconButton } from "./Button";
import { ExternalLink } from "./Link";
import "./PropertyList.css";

const MAX_VALUE_LENGTH = 10_000;
/** A narrow list can give longer values, such as stack traces, its whole width. */
const LONG_VALUE_LENGTH = 60;

interface PropertyListProps {
  properties: readonly (readonly [name: string, value: string])[];
  /** Adds buttons that include or exclude a value. */
  onFilter?(name: string, value: string, isExcluded: boolean): void;
  /** Restricts the filter buttons to some properties. */
  canFilter?(name: string): boolean;
  /** Returns a replacement for the text of a value, such as a link, or undefined. */
  renderValue?(name: string, value: string): ReactNode;
}

/** Lets a long name wrap after its separators instead of within a word. */
function withBreakPoints(name: string): ReactNode[] {
  return [...name.matchAll(/[^._/]*[._/]*/g)].flatMap(({ 0: part, index }) =>
    index > 0 && part ? [<wbr key={index} />, part] : part,
  );
}

export function PropertyList(props: PropertyListProps): ReactElement {
  const { properties, onFilter, canFilter, renderValue } = props;
  return (
    <dl className="property-list mono">
      {properties.map(([name, value]) => (
        <div key={name} className={value.length > LONG_VALUE_LENGTH ? "long" : undefined}>
          <dt>{withBreakPoints(name)}</dt>
          <dd>
            {renderValue?.(name, value) ??
              (toHttpUrl(value) ? <ExternalLink url={value} /> : clip(value, MAX_VALUE_LENGTH))}
            <span className="property-actions">
              {onFilter && canFilter?.(name) !== false && (
                <FilterButtons subject={name} onFilter={(isExcluded) => onFilter(name, value, isExcluded)} />
              )}
              <CopyButton label={`Copy ${name}`} getText={() => value} isIconOnly isSmall />
            </span>
          </dd>
        </div>
      ))}
    </dl>
  );
}

/** Buttons that narrow the visible query to a value, or exclude the value. */
export function FilterButtons(props: { subject: string; onFilter(isExcluded: boolean): void }): ReactElement {
  const { subject, onFilter } = props;
  return (
    <>
      <IconButton icon={CirclePlus} label={`Include ${subject}`} isSmall onPress={() => onFilter(false)} />
      <IconButton icon={CircleMinus} label={`Exclude ${subject}`} isSmall onPress={() => onFilter(true)} />
    </>
  );
}
