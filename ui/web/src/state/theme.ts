// The color theme: the system's, unless the user has overridden it.

import { createPersistentStore, createStore, useStore } from "../lib/store";

export type Theme = "light" | "dark";

/** `light`, `dark`, or an empty string to follow the system. */
export const themeOverride = createPersistentStore("localStorage", "tricord.theme");

const systemPrefersDark = matchMedia("(prefers-color-scheme: dark)");
const activeTheme = createStore<Theme>("light");

function applyTheme(): void {
  const isDark = themeOverride.get() ? themeOverride.get() === "dark" : systemPrefersDark.matches;
  const theme = isDark ? "dark" : "light";
  document.documentElement.dataset.theme = theme;
  activeTheme.set(theme);
}

applyTheme();
themeOverride.subscribe(applyTheme);
systemPrefersDark.addEventListener("change", applyTheme);

/** Returns the active theme. Components that draw on a canvas redraw when it changes. */
export function useTheme(): Theme {
  return useStore(activeTheme);
}
