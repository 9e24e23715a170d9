// Measures an element.

import { type RefCallback, useCallback, useState } from "react";

export interface ElementSize {
  width: number;
  height: number;
}

/** Returns a ref for an element and its content size, which is zero until the element is mounted. */
export function useElementSize(): [RefCallback<HTMLElement>, ElementSize] {
  const [size, setSize] = useState<ElementSize>({ width: 0, height: 0 });
  const ref = useCallback((element: HTMLElement | null) => {
    const observer = new ResizeObserver(([entry]) => {
      const [width, height] = [entry?.contentRect.width ?? 0, entry?.contentRect.height ?? 0].map(Math.floor);
      setSize((old) =>
        old.width === width && old.height === height ? old : { width: width ?? 0, height: height ?? 0 },
      );
    });
    if (element) observer.observe(element);
    return () => observer.disconnect();
  }, []);
  return [ref, size];
}
