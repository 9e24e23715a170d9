// Replaces `@grafana/i18n`, from which `@grafana/data` takes only the names of units and colors. The UI is English, and
// the original package would add i18next to the bundle, and ESLint and TypeScript to every build.

/** @type {(key: string, english: string) => string} */
exports.t = (_key, english) => english;
