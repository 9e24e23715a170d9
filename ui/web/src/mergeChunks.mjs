// An esbuild plugin that puts all code of the entry point into one chunk.
//
// esbuild creates a chunk for each distinct set of lazily loaded modules that import a file, which splits the initial
// code into dozens of requests. If all of these modules also import the entry point, its files have the same set.

import { readFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { fileURLToPath } from "node:url";

const SOURCES = dirname(fileURLToPath(import.meta.url));
const NAMESPACE = "lazy";

/** @type {import("esbuild").Plugin} */
export const mergeChunks = {
  name: "merge-chunks",
  setup(plugin) {
    plugin.onResolve({ filter: /^\./ }, async ({ path, kind, resolveDir, importer }) => {
      if (kind !== "dynamic-import" || importer.includes("node_modules")) return undefined;

      const resolved = await plugin.resolve(path, { kind: "import-statement", resolveDir });
      if (resolved.external || resolved.errors.length > 0) return undefined;
      return { path: relative(SOURCES, resolved.path), namespace: NAMESPACE };
    });

    plugin.onLoad({ filter: /./, namespace: NAMESPACE }, ({ path }) => {
      const target = JSON.stringify(`./${path}`);
      const statements = ['import "./main.tsx";', `export * from ${target};`];
      const hasDefault = /^export default /m.test(readFileSync(join(SOURCES, path), "utf8"));
      if (hasDefault) statements.push(`export { default } from ${target};`);

      return { contents: statements.join("\n"), resolveDir: SOURCES };
    });
  },
};
