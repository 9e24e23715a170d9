// Provides `navigator` to the unit tests. `@grafana/data` reads its languages, and Node.js has it only since version 21.

globalThis.navigator ??= /** @type {Navigator} */ (/** @type {unknown} */ ({ languages: ["en-US"] }));
