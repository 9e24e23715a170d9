// Assigns the colors of the theme to data. A color is the name of a CSS custom property, or `#rrggbb` if a
// dashboard chooses it.

export type ColorToken = `--${string}` | `#${string}`;

const SERIES_COLORS = 16;

export function seriesColor(index: number): ColorToken {
  return `--series-${index % SERIES_COLORS}`;
}

/** Returns the color of a service, which depends only on its name and so is the same on every screen. */
export function serviceColor(name: string): ColorToken {
  let hash = 0;
  // This prime gives common names, such as frontend, checkout, cart and payment, different colors.
  for (const character of name) hash = (hash * 31 + character.charCodeAt(0)) % 41281;
  return seriesColor(hash);
}

/**
 * Returns the colors of a chart's series, given the service of each series that has one. A series gets the color of its
 * service unless an earlier series has it, and otherwise a color that no other series needs.
 */
export function distinctColors(services: readonly (string | undefined)[]): ColorToken[] {
  const wanted = services.map((name) => (name ? serviceColor(name) : undefined));
  const palette = Array.from({ length: SERIES_COLORS }, (_, index) => seriesColor(index));
  const unused = palette.filter((color) => !wanted.includes(color));

  return wanted.map((color, index) =>
    color && wanted.indexOf(color) === index ? color : (unused.shift() ?? color ?? seriesColor(index)),
  );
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
