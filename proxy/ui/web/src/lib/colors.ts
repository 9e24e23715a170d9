// Assigns the colors of the theme to data. A color is the name of a CSS custom property, or `#rrggbb` if a
// dashboard chooses it.

export type ColorToken = `--${string}` | `#${string}`;

const SERIES_COLORS = 8;

export function seriesColor(index: number): ColorToken {
  return `--series-${index % SERIES_COLORS}`;
}

/** Returns the color of a service, which depends only on its name and so is the same on every screen. */
export function serviceColor(name: string): ColorToken {
  let hash = 0;
  // This prime gives common names, such as frontend, checkout, cart and payment, different colors.
  for (const character of name) hash = (hash * 31 + character.charCodeAt(0)) % 2969;
  return seriesColor(hash);
}

/** Returns the color for use in a style property or in SVG. */
export function cssColor(token: ColorToken): string {
  return token.startsWith("#") ? token : `var(${token})`;
}

/** Returns the color's value in the current theme, for use on a canvas. */
export function resolveColor(token: ColorToken): string {
  if (token.startsWith("#")) return token;
  return getComputedStyle(document.documentElement).getPropertyValue(token).trim();
}
