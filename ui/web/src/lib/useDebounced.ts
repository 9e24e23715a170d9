// Delays a value that changes with every keystroke.

import { useEffect, useState } from "react";

/** Returns the last value that stayed unchanged for `delayMs`. An object must keep its identity. */
export function useDebounced<T extends string | number | object>(value: T, delayMs: number): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(setSettled, delayMs, value);
    return () => clearTimeout(timer);
  }, [value, delayMs]);
  return settled;
}
