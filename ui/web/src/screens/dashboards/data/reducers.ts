// Reduces the values of a field to one value, with the reducers of `@grafana/data`.

import { type Field, FieldType, fieldReducers, reduceField } from "@grafana/data";
import { UnsupportedError } from "../model/schema";
import { type Cell, toCell } from "./frames";

/** Replaces the library's `delta`, which loses the increase around a counter reset and cannot be redefined. */
export const DELTA_ID = "resetAwareDelta";
/** The library does not skip NaN in these reducers. */
const ORDER_STATISTICS = /^(p\d+|median|variance|stdDev)$/;

export interface Reducer {
  /** The ID in the library. */
  id: string;
  /** The column heading, to which transformations and overrides also refer. */
  label: string;
  reduce(values: readonly Cell[]): Cell;
}

/** Returns the increase of a counter that may reset. */
function increase({ values }: Field): number | null {
  const numbers: number[] = values.filter(Number.isFinite);
  const steps = numbers.map((value, index) => {
    const previous = numbers[index - 1] ?? value;
    return value >= previous ? value - previous : value;
  });
  return steps.length > 0 ? steps.reduce((a, b) => a + b) : null;
}

fieldReducers.register({
  id: DELTA_ID,
  name: "Delta",
  standard: false,
  preservesUnits: true,
  reduce: (field) => ({ [DELTA_ID]: increase(field) }),
});

export function getReducer(name: string): Reducer {
  const info =
    name in Object.prototype ? undefined : fieldReducers.getIfExists(name === "delta" ? DELTA_ID : name);
  if (!info) throw new UnsupportedError(`reducer "${name}"`);

  const { id } = info;
  function reduce(cells: readonly Cell[]): Cell {
    const values = ORDER_STATISTICS.test(id) ? cells.filter((cell) => !Number.isNaN(cell)) : [...cells];
    const type = values.some((cell) => typeof cell === "string") ? FieldType.string : FieldType.number;
    return toCell(reduceField({ field: { name: "", type, config: {}, values }, reducers: [id] })[id]);
  }
  return { id, label: info.name, reduce };
}
