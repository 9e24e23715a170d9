// Bundles the UI: `node build.mjs OUT_DIR` writes index.html and assets/. This file is JavaScript because the crate's
// build script runs it with plain Node 18 and without the development dependencies.

import { mkdirSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";
import { mergeChunks } from "./src/mergeChunks.mjs";

const SCRIPT = fileURLToPath(import.meta.url);
const ROOT = dirname(SCRIPT);

/**
 * Replaces React Aria's translations with its English messages, because the rest of the UI is English.
 * @type {import("esbuild").Plugin}
 */
const englishOnly = {
  name: "english-only",
  setup(plugin) {
    plugin.onResolve({ filter: /\/intl\/(.+\/)?[a-z]{2}-[A-Z]{2}\.mjs$/ }, ({ path, resolveDir }) => ({
      path: join(resolveDir, dirname(path), "en-US.mjs"),
      sideEffects: false,
    }));
  },
};

/**
 * Returns the files of the UI by their path below /ui/.
 * @param {{ isDevelopment?: boolean, external?: string[] }} [options] `external` omits modules, to measure their size.
 * @returns {Promise<Map<string, Uint8Array | string>>}
 */
export async function bundle({ isDevelopment = false, external = [] } = {}) {
  const { outputFiles, metafile } = await build({
    absWorkingDir: ROOT,
    entryPoints: ["src/main.tsx"],
    outdir: "assets",
    entryNames: "[name]-[hash]",
    chunkNames: "[name]-[hash]",
    assetNames: "[name]-[hash]",
    loader: { ".woff2": "file", ".svg": "file" },
    define: { "process.env.NODE_ENV": isDevelopment ? '"development"' : '"production"' },
    target: ["chrome117", "firefox124", "safari17.4"],
    plugins: [englishOnly, mergeChunks],
    external,
    format: "esm",
    bundle: true,
    splitting: true,
    minify: !isDevelopment,
    legalComments: "none",
    metafile: true,
    write: false,
  });
  const outputs = Object.entries(metafile.outputs);
  const [script, entry] = outputs.find(([, output]) => output.entryPoint === "src/main.tsx") ?? [];
  if (!script || !entry?.cssBundle) throw new Error("the bundle has no entry point or no style sheet");
  const preloads = entry.imports.filter(({ kind }) => kind === "import-statement");
  const preloader = await buildPreloader(metafile.outputs, script);
  const fonts = outputs.filter(([path]) => path.endsWith(".woff2"));
  const replacements = {
    __PRELOADER__: preloader.name,
    __SCRIPT__: script,
    __STYLES__: entry.cssBundle,
    __ICON__: outputs.find(([path]) => path.endsWith(".svg"))?.[0] ?? "",
    "<!-- preloads -->": [
      ...preloads.map(({ path }) => `<link rel="modulepreload" href="${path}">`),
      ...fonts.map(([path]) => `<link rel="preload" href="${path}" as="font" crossorigin>`),
    ].join(""),
  };
  let html = readFileSync(join(ROOT, "src/index.html"), "utf8");
  for (const [placeholder, value] of Object.entries(replacements)) html = html.replace(placeholder, value);

  /** @type {Map<string, Uint8Array | string>} */
  const files = new Map([["index.html", html]]);
  files.set(preloader.name, preloader.contents);
  for (const { path, contents } of outputFiles) {
    const name = `assets/${basename(path)}`;
    // The entry point's style sheet already contains the styles of the lazily loaded screens.
    if (!name.endsWith(".css") || name === entry.cssBundle) files.set(name, contents);
  }
  // `metafile.inputs` also has the files that tree shaking has removed.
  const inputs = outputs.flatMap(([, output]) => Object.keys(output.inputs));
  files.set("assets/third-party-notices.txt", collectNotices(inputs));
  return files;
}

/**
 * Bundles `src/preloader.ts` with the scripts of each screen, except those that the page already names.
 * @param {import("esbuild").Metafile["outputs"]} outputs
 * @param {string} entryScript
 * @returns {Promise<{ name: string, contents: Uint8Array }>}
 */
async function buildPreloader(outputs, entryScript) {
  /** @type {(script: string) => string[]} */
  const listScripts = (script) => {
    // The iteration also visits the paths that it adds.
    const paths = new Set([script]);
    for (const path of paths) {
      const imports = outputs[path]?.imports.filter(({ kind }) => kind === "import-statement") ?? [];
      for (const imported of imports) paths.add(imported.path);
    }
    return [...paths];
  };
  const initial = listScripts(entryScript);

  // The path of `OnCallScreen.tsx` is `on-call`.
  const screens = Object.entries(outputs).flatMap(([path, { entryPoint = "" }]) => {
    const name = /(\w+)Screen\.tsx$/.exec(entryPoint)?.[1]?.replace(/\B[A-Z]/g, "-$&");
    return name ? [[name.toLowerCase(), listScripts(path).filter((other) => !initial.includes(other))]] : [];
  });

  const { outputFiles } = await build({
    absWorkingDir: ROOT,
    entryPoints: ["src/preloader.ts"],
    outdir: "assets",
    entryNames: "[name]-[hash]",
    define: { SCREEN_SCRIPTS: JSON.stringify(screens) },
    bundle: true,
    minify: true,
    write: false,
  });
  const [file] = outputFiles;
  if (!file) throw new Error("the preloader has no output");
  return { name: `assets/${basename(file.path)}`, contents: file.contents };
}

/**
 * Returns the licenses of the packages that contain the bundled files.
 * @param {string[]} inputs
 * @returns {string}
 */
function collectNotices(inputs) {
  const directories = inputs.flatMap((input) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(input)?.[0] ?? []);
  /** @type {Map<string, string[]>} */
  const packagesByText = new Map();
  for (const directory of [...new Set(directories)].sort().map((path) => join(ROOT, path))) {
    const { name, version, license } = JSON.parse(readFileSync(join(directory, "package.json"), "utf8"));
    const notices = readdirSync(directory).filter((file) => /^(licen[cs]e|notice)/i.test(file));
    const text = notices.map((file) => readFileSync(join(directory, file), "utf8").trim()).join("\n\n");
    packagesByText.set(text, [...(packagesByText.get(text) ?? []), `${name} ${version} (${license})`]);
  }
  const sections = [...packagesByText].map(([text, packages]) => `${packages.join("\n")}\n\n${text}\n`);
  return ["The Tricord web UI includes the following packages.\n", ...sections].join(`\n${"=".repeat(80)}\n`);
}

if (process.argv[1] && realpathSync(process.argv[1]) === SCRIPT) {
  const outDir = process.argv[2];
  if (!outDir) throw new Error("usage: node build.mjs OUT_DIR");
  const files = await bundle();
  rmSync(join(outDir, "assets"), { recursive: true, force: true });
  mkdirSync(join(outDir, "assets"), { recursive: true });
  for (const [name, contents] of files) {
    if (name === "index.html" || name.endsWith(".woff2")) writeFileSync(join(outDir, name), contents);
    else writeFileSync(join(outDir, `${name}.gz`), gzipSync(contents, { level: 9 }));
  }
}
