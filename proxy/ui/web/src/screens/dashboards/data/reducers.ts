// Reduces the values of a field to one value.

import { requireFeature } from "../model/schema";
import type { Cell } from "./frames";

export interface Reducer {
  /** The column heading, to which transformations and overrides also refer. */
  label: string;
  reduce(values: readonly Cell[]): Cell;
}

function isPresent(value: Cell): boolean {
  return value !== null && !Number.isNaN(value);
}

/** Creates a reducer that ignores missing values and NaN, and returns null if nothing remains. */
function numeric(label: string, reduce: (numbers: number[]) => number): Reducer {
  return {
    label,
    reduce(values) {
      const numbers = values.filter(
        (value): value is number => typeof value === "number" && isPresent(value),
      );
      return numbers.length > 0 ? reduce(numbers) : null;
    },
  };
}

const sum = (numbers: number[]): number => numbers.reduce((a, b) => a + b);
const min = (numbers: number[]): number => numbers.reduce((a, b) => Math.min(a, b));
const max = (numbers: number[]): number => numbers.reduce((a, b) => Math.max(a, b));
const difference = (numbers: number[]): number => Number(numbers.at(-1)) - Number(numbers[0]);

function median(numbers: number[]): number {
  const sorted = numbers.toSorted((a, b) => a - b);
  const middle = (sorted.length - 1) / 2;
  return (Number(sorted[Math.floor(middle)]) + Number(sorted[Math.ceil(middle)])) / 2;
}

/** Returns the increase of a counter that may reset. */
function increase(numbers: number[]): number {
  const steps = numbers.map((value, index) => {
    const previous = numbers[index - 1] ?? value;
    return value >= previous ? value - previous : value;
  });
  return sum(steps);
}

const REDUCERS: Record<string, Reducer> = {
  last: { label: "Last", reduce: (values) => values.at(-1) ?? null },
  lastNotNull: { label: "Last *", reduce: (values) => values.findLast(isPresent) ?? null },
  first: { label: "First", reduce: (values) => values[0] ?? null },
  firstNotNull: { label: "First *", reduce: (values) => values.find(isPresent) ?? null },
  count: { label: "Count", reduce: (values) => values.length },
  distinctCount: { label: "Distinct count", reduce: (values) => new Set(values).size },
  allIsZero: { label: "All zeros", reduce: (values) => Number(values.includes(0) && !values.some(Boolean)) },
  allIsNull: { label: "All nulls", reduce: (values) => Number(!values.some(isPresent)) },
  sum: numeric("Total", sum),
  mean: numeric("Mean", (numbers) => sum(numbers) / numbers.length),
  median: numeric("Median", median),
  min: numeric("Min", min),
  max: numeric("Max", max),
  logmin: {
    label: "Min (above zero)",
    reduce: (values) => numeric("", min).reduce(values.filter((value) => Number(value) > 0)),
  },
  range: numeric("Range", (numbers) => max(numbers) - min(numbers)),
  diff: numeric("Difference", difference),
  delta: numeric("Delta", increase),
};

export function getReducer(name: string): Reducer {
  return requireFeature(REDUCERS, "reducer", name);
}
