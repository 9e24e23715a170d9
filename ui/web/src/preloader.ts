// Requests all scripts of the opened screen while the entry point is still loading. Otherwise the browser would find
// them in two more round trips, after it has run the entry point. All screens share one page, which cannot name them.

/** `build.mjs` provides the value. */
declare const SCREEN_SCRIPTS: [screen: string, scripts: string[]][];

for (const href of new Map(SCREEN_SCRIPTS).get(location.pathname.split("/").at(-1) ?? "") ?? []) {
  document.head.append(Object.assign(document.createElement("link"), { rel: "modulepreload", href }));
}
