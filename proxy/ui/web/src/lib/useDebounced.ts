// Delays a value that changes with every keystroke.

import { useEffect, useState } from "react";

/** Returns the last value that stayed unchanged for `delayMs`. */
export function useDebounced<T extends string | number>(value: T, delayMs: number): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(setSettled, delayMs, value);
    return () => clearTimeout(timer);
  }, [value, delayMs]);
  return settled;
}
