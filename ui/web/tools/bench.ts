// `npm run bench -- [--runs N] [PART...]`: measures the UI of TRICORD_BIN against its performance budgets, and
// prints a Markdown table.

import { spawnSync } from "node:child_process";
import { basename } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { parseArgs } from "node:util";
import { gzipSync } from "node:zlib";
import type { Page } from "playwright-core";
import { bundle } from "../build.mjs";
import { formatCount } from "../src/lib/format";
import { closeBrowser, settle, walk } from "../walks/support/browser";
import { sendMegabyteLine, sendOrderLines, sendSpanChain } from "../walks/support/largeData";
import { startDemo, startServer, type TestServer, tricordBinary } from "../walks/support/server";
import { post, sendSamples } from "../walks/support/telemetry";
import { loadServices, SERVICE_COUNT } from "./benchServices";
import { type Measurement, measure, type Timing } from "./measure";

const DEMO_WARMUP_MS = 10_000;
const DEMO_SAMPLE_MS = 30_000;
const LOG_TABLE = 'table[aria-label="Log lines"]';

const PARTS = new Map([
  ["demo", benchDemo],
  ["services", withServer(benchServices, "--rules-inspection-interval", "10s")],
  ["rules", withServer(benchRules)],
  ["chart", withServer(benchChart)],
  ["trace", withServer(benchTrace)],
  ["scroll", withServer(benchScroll)],
  ["line", withServer(benchLongLine)],
]);

const { values, positionals } = parseArgs({
  options: { runs: { type: "string", default: "3" } },
  allowPositionals: true,
});
const runs = Number(values.runs);

function report(item: string, budget: number, unit: string, value: number, cpuMs?: number): void {
  const format = (number: number): string => `${formatCount(Math.round(number))} ${unit}`;
  const result = value > budget ? `**${format(value)}** (over budget)` : format(value);
  console.log(`| ${item} | ${format(budget)} | ${result} | ${cpuMs === undefined ? "" : format(cpuMs)} |`);
}

async function reportMedian(
  item: string,
  budgetMs: number,
  run: () => Promise<Measurement>,
  part: keyof Measurement = "total",
): Promise<void> {
  const timings: Timing[] = [];
  while (timings.length < runs) timings.push((await run())[part]);
  const median = (field: keyof Timing): number =>
    timings.map((timing) => timing[field]).sort((a, b) => a - b)[Math.floor(runs / 2)] ?? Number.NaN;
  report(item, budgetMs, "ms", median("elapsedMs"), median("cpuMs"));
}

function withServer(bench: (server: TestServer) => Promise<void>, ...flags: string[]): () => Promise<void> {
  return async () => {
    const server = await startServer(...flags);
    await bench(server).finally(server.stop);
  };
}

function range(length: number): number[] {
  return Array.from({ length }, (_, index) => index);
}

function gzipKilobytes(files: readonly (Uint8Array | string)[]): number {
  return files.reduce((sum, file) => sum + gzipSync(file, { level: 9 }).length, 0) / 1000;
}

async function readMetric({ url }: TestServer, name: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text();
  return Number(new RegExp(`^${name} (.+)$`, "m").exec(text)?.[1]);
}

/** The initial scripts are those that the HTML names. The first screen then loads its own. */
async function benchScripts(page: Page): Promise<void> {
  await settle(page);
  const load = async (url: string): Promise<Buffer> => (await page.request.get(url)).body();
  const html = String(await load(page.url()));
  const all = (await page.requests()).map((request) => request.url()).filter((url) => url.endsWith(".js"));
  const initial = all.filter((url) => html.includes(basename(url)));
  for (const [item, urls] of [
    ["Initial JavaScript (gzip)", initial],
    ["JavaScript including the overview (gzip)", all],
  ] as const) {
    report(item, 200, "KB", gzipKilobytes(await Promise.all(urls.map(load))));
  }
}

/** Measures the demo without clients, and then its overview as the first screen. */
async function benchDemo(): Promise<void> {
  const startMs = performance.now();
  const demo = await startDemo();
  report("Demo: startup (one run)", 10_000, "ms", performance.now() - startMs);
  await delay(DEMO_WARMUP_MS);
  const cpuBefore = await readMetric(demo, "process_cpu_seconds_total");
  await delay(DEMO_SAMPLE_MS);
  const cpuMs = ((await readMetric(demo, "process_cpu_seconds_total")) - cpuBefore) * 1000;
  report("Demo: share of one core", 10, "%", (100 * cpuMs) / DEMO_SAMPLE_MS);
  report("Demo: resident memory", 500, "MB", (await readMetric(demo, "process_resident_memory_bytes")) / 1e6);

  const url = `${demo.url}/ui/overview`;
  await walk(url, benchScripts);
  const allKilobytes = gzipKilobytes([...(await bundle()).values()]);
  const otherKilobytes = gzipKilobytes([
    ...(await bundle({ external: ["../screens/dashboards/*"] })).values(),
  ]);
  report("All assets without dashboards (gzip)", 700, "KB", otherKilobytes);
  report("Dashboard assets (gzip)", 320, "KB", allKilobytes - otherKilobytes);
  const target = { selector: 'table[aria-label="Services"] tbody tr', since: "navigation" } as const;
  await reportMedian("First usable screen, including server time", 1000, () => measure(url, target));
  await demo.stop();
}

/** Each time runs from the navigation, with an empty cache, and includes the server's time. */
async function benchServices(server: TestServer): Promise<void> {
  const incidentId = await loadServices(server);
  for (const [screen, path, selector] of [
    ["Overview", "overview", 'table[aria-label="Services"] tbody tr'],
    ["Incident with its chart", `incident?id=${incidentId}`, ".chart-canvas canvas"],
    ["Log search", "logs?q=timeout", `${LOG_TABLE} tbody tr`],
  ] as const) {
    await reportMedian(`${screen}, ${SERVICE_COUNT} services`, 1000, () =>
      measure(`${server.url}/ui/${path}`, { selector, since: "navigation" }),
    );
  }
}

async function benchRules(server: TestServer): Promise<void> {
  for (const group of range(100)) {
    const rules = range(100).map((rule) => ({
      alert: `Queue${group}Full${rule}`,
      expr: `queue_length{queue="${group}"} > ${rule}`,
      labels: { severity: rule % 2 ? "page" : "warning" },
    }));
    const body = JSON.stringify({ name: `queue-${group}`, interval: "1h", rules });
    await post(server, "/prometheus/config/v1/rules/bench", "application/yaml", body);
  }
  const table = (rules: number): string => `table[aria-label="Rules"][aria-rowcount="${rules + 1}"]`;
  // Only the rules with the severity `warning` contain this letter.
  async function type(page: Page): Promise<void> {
    await page.locator(table(10_000)).waitFor();
    await page.getByRole("searchbox").focus();
    await settle(page);
    await page.keyboard.press("w");
  }
  const target = { selector: table(5000), since: "input" } as const;
  await reportMedian("Keystroke in the filter of 10,000 rules", 100, () =>
    measure(`${server.url}/ui/alerts`, target, type),
  );
}

/** The metrics screen requests at most 361 points per series, so it takes 278 series to draw 100 × 1,000 points. */
async function benchChart(server: TestServer): Promise<void> {
  const endMs = Math.floor(Date.now() / 10_000) * 10_000;
  for (const series of range(278)) {
    const samples = range(361).map((point) => {
      const value = series + 10 * Math.sin(series + point / 20) + Math.sin(point * series);
      return `load{worker="${series}"} ${value} ${endMs - (360 - point) * 10_000}`;
    });
    await sendSamples(server, samples);
  }
  const target = { selector: ".chart-canvas canvas", since: "/api/v1/query_range" } as const;
  for (const [item, limit] of [
    ["Chart of 100 series × 361 points (the default)", 100],
    ["Chart of 100,000 points (278 series × 361)", 500],
  ] as const) {
    const url = `${server.url}/ui/metrics?q=load&from=${endMs - 3_600_000}&to=${endMs}&series_limit=${limit}`;
    await reportMedian(item, 150, () => measure(url, target));
  }
}

async function benchTrace(server: TestServer): Promise<void> {
  for (const [spans, budgetMs] of [
    [10_000, 1000],
    [50_000, 3000],
  ] as const) {
    const id = String(spans).padEnd(32, "a");
    await sendSpanChain(server, id, spans);
    const target = { selector: "[role=treeitem]", since: `/traces/${id}` } as const;
    const checkComplete = (page: Page): Promise<void> =>
      page.evaluate(() => painted).then(() => page.getByText(`${formatCount(spans)} spans`).waitFor());
    await reportMedian(`Trace of ${formatCount(spans)} spans`, budgetMs, () =>
      measure(`${server.url}/ui/trace?id=${id}`, target, checkComplete),
    );
  }
}

async function benchScroll(server: TestServer): Promise<void> {
  await sendOrderLines(server, 100_000);
  const selector = `${LOG_TABLE} tr[aria-rowindex="100001"]`;
  // Each frame moves by 500 lines, so it replaces every visible row.
  async function scroll(page: Page): Promise<void> {
    const table = page.locator(LOG_TABLE);
    await table.waitFor();
    await settle(page);
    await table.evaluate(async (element, lastRow) => {
      dispatchEvent(new PointerEvent("pointerdown"));
      while (!document.querySelector(lastRow)) {
        await new Promise(requestAnimationFrame);
        element.parentElement?.scrollBy(0, 11_000);
      }
    }, selector);
  }
  await reportMedian(
    "Longest task while scrolling 100,000 log lines",
    50,
    () => measure(`${server.url}/ui/logs`, { selector, since: "input" }, scroll),
    "longestTask",
  );
}

async function benchLongLine(server: TestServer): Promise<void> {
  await sendMegabyteLine(server);
  const row = `${LOG_TABLE} tbody tr`;
  async function list(page: Page): Promise<void> {
    await page.getByText("No log lines").first().waitFor();
    await page.getByLabel("LogQL query", { exact: true }).fill('{service_name="dump"}');
    await settle(page);
    await page.keyboard.press("Enter");
  }
  async function open(page: Page): Promise<void> {
    await page.locator(row).focus();
    await settle(page);
    await page.keyboard.press("Enter");
  }
  for (const [verb, service, selector, act] of [
    ["listing", "none", row, list],
    ["opening", "dump", 'aside[aria-label="Log line"]', open],
  ] as const) {
    const url = `${server.url}/ui/logs?${new URLSearchParams({ q: `{service_name="${service}"}` })}`;
    await reportMedian(
      `Longest task while ${verb} a log line of 1 MB`,
      50,
      () => measure(url, { selector, since: "input" }, act),
      "longestTask",
    );
  }
}

if (!Number.isInteger(runs) || runs < 1 || positionals.some((name) => !PARTS.has(name))) {
  console.error(`usage: npm run bench -- [--runs N] [${[...PARTS.keys()].join("|")}]...`);
  process.exit(2);
}

const isDevBuild = String(spawnSync(tricordBinary(), ["--version"]).stderr).includes("development build");
if (isDevBuild && process.env.ALLOW_DEV_BUILD !== "1") {
  console.error(`${tricordBinary()} is a development build; run make build`);
  process.exit(2);
}

console.log(`| Item | Budget | Median of ${runs} | Main thread CPU |\n|---|--:|--:|--:|`);
try {
  for (const [name, bench] of PARTS) {
    if (positionals.length === 0 || positionals.includes(name)) await bench();
  }
} finally {
  await closeBrowser();
}
