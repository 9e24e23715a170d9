// Tells whether the window has the width for which the style sheets have their phone layout.

import { createStore, useStore } from "./store";

const media = matchMedia("(width < 720px)");
const isPhone = createStore(media.matches);
media.addEventListener("change", () => isPhone.set(media.matches));

export function useIsPhone(): boolean {
  return useStore(isPhone);
}
