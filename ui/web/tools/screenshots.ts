// `npm run screenshots`: starts the demo of TRICORD_BIN, and writes the images of the manual to docs/images.
//
//   --all DIR      writes every view in both themes to DIR instead: with data, empty, and with failing requests
//   --url URL      uses a running server instead of the demo
//   --query TEXT   adds URL parameters, such as 'tenant=a&from=now-3h'

import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import type { Locator, Page } from "playwright-core";
import { closeBrowser, settle, walk } from "../walks/support/browser";
import { serveUi, startDemo } from "../walks/support/server";

const THEMES = ["light", "dark"] as const;
type Theme = (typeof THEMES)[number];

interface View {
  /** The screen and its parameters. */
  path: string;
  /** Returns the elements to click in turn. For each, the first match is used. */
  clicks?(page: Page): Locator[];
}

/** Requests whose path matches fail with `status`. */
interface Failure {
  path: RegExp;
  status: number;
}

const DATA_FAILURE = { path: /^(?!\/ui\/|\/api\/v1\/whoami)/, status: 503 };
const IMAGE_DIRECTORY = fileURLToPath(new URL("../../../docs/images", import.meta.url));
const TAIL_WAIT_MS = 3000;
const EMPTY_TENANT = "screenshots-empty";
const FAILED_TRACES = `traces?q=${encodeURIComponent("{ status = error }")}&from=now-10m&to=now-1m`;
const LATENCY =
  "histogram_quantile(0.95, sum by (le, service) (rate(traces_spanmetrics_latency_bucket[5m])))";

const alertLinks = (page: Page): Locator => page.getByRole("main").locator('a[href^="investigate?"]');
const rowsOf = (page: Page, name: string): Locator => page.getByRole("table", { name }).locator("tbody tr");

const VIEWS = {
  overview: { path: "overview" },
  incidents: { path: "incidents?time=now" },
  incident: { path: "incidents", clicks: (page) => [page.locator('a[href^="incident?"]')] },
  slos: { path: "slos" },
  slo: { path: "slos", clicks: (page) => [rowsOf(page, "SLOs")] },
  alerts: { path: "alerts" },
  investigate: { path: "overview", clicks: (page) => [alertLinks(page)] },
  "investigate-service": { path: "investigate", clicks: (page) => [rowsOf(page, "Services")] },
  services: { path: "services" },
  service: { path: "services", clicks: (page) => [rowsOf(page, "Services").getByRole("link")] },
  map: { path: "map" },
  entities: { path: "entities" },
  entity: { path: "entities", clicks: (page) => [rowsOf(page, "Entities").getByRole("link")] },
  "metric-browser": { path: "metrics" },
  metrics: { path: `metrics?q=${encodeURIComponent(LATENCY)}` },
  logs: { path: "logs" },
  "log-line": { path: "logs", clicks: (page) => [rowsOf(page, "Log lines")] },
  patterns: { path: "logs?view=patterns" },
  "live-tail": { path: "logs?live=1" },
  related: {
    path: "logs",
    clicks: (page) => [
      rowsOf(page, "Log lines"),
      page.getByRole("complementary").getByText("Related", { exact: true }),
    ],
  },
  traces: { path: "traces" },
  compare: { path: "traces", clicks: (page) => [page.getByRole("button", { name: "Compare errors" })] },
  trace: {
    path: "overview",
    clicks: (page) => [
      alertLinks(page),
      page.getByRole("region", { name: "Examples" }).getByRole("link", { name: "Trace" }),
    ],
  },
  "trace-from-search": {
    path: FAILED_TRACES,
    clicks: (page) => [rowsOf(page, "Traces").getByRole("link")],
  },
  "sql-examples": { path: "sql" },
  sql: { path: "sql", clicks: (page) => [page.getByRole("link", { name: "Log lines per minute by level" })] },
  status: { path: "status" },
  tenants: { path: "status?tab=tenants" },
  cardinality: { path: "status?tab=cardinality" },
  rejected: { path: "status?tab=rejected" },
} satisfies Record<string, View>;

const MANUAL_IMAGES: [keyof typeof VIEWS, readonly Theme[]][] = [
  ["investigate", THEMES],
  ["overview", ["light"]],
  ["logs", ["light"]],
  ["trace", ["light"]],
];

const { values } = parseArgs({
  options: { all: { type: "string" }, url: { type: "string" }, query: { type: "string", default: "" } },
});

function withParams(url: string, query: string): string {
  const result = new URL(url);
  for (const [name, value] of new URLSearchParams(query)) result.searchParams.set(name, value);
  return result.href;
}

/** Returns the URL of a view, or undefined if the server has no data that leads to it. */
async function findUrl(server: string, { path, clicks }: View): Promise<string | undefined> {
  const url = withParams(`${server}/ui/${path}`, values.query);
  if (!clicks) return url;
  return walk(
    url,
    async (page) => {
      for (const locator of clicks(page)) {
        await settle(page);
        if ((await locator.count()) === 0) return undefined;
        await locator.first().click();
      }
      return page.url();
    },
    { expectsFailedRequests: true },
  );
}

/** Saves a view. It is opened by its URL, so that no click leaves a tooltip or a focus ring behind. */
async function capture(
  url: string,
  name: string,
  themes: readonly Theme[],
  failure?: Failure,
): Promise<void> {
  async function prepare(page: Page): Promise<void> {
    await page.addInitScript(() => localStorage.setItem("tricord.tour.dismissed", "true"));
    if (!failure) return;
    await page.route(
      ({ pathname }) => failure.path.test(pathname),
      (route) => route.fulfill({ status: failure.status, json: { error: "the service is unavailable" } }),
    );
  }
  async function save(page: Page): Promise<void> {
    await settle(page);
    // A live tail is not busy while it waits for its first lines.
    if (url.includes("live=1")) await page.waitForTimeout(TAIL_WAIT_MS);
    await page.evaluate(() => document.activeElement instanceof HTMLElement && document.activeElement.blur());
    for (const colorScheme of themes) {
      await page.emulateMedia({ colorScheme });
      await settle(page);
      const path = join(values.all ?? IMAGE_DIRECTORY, `${name}-${colorScheme}.png`);
      await page.screenshot({ path, animations: "disabled" });
      console.log(path);
    }
  }
  await walk(url, save, { prepare, expectsFailedRequests: values.all !== undefined });
}

async function captureManual(server: string): Promise<void> {
  for (const [name, themes] of MANUAL_IMAGES) {
    const url = await findUrl(server, VIEWS[name]);
    if (!url) throw new Error(`the server has no data for the view ${name}`);
    await capture(url, name, themes);
  }
}

/** The setup instructions are the overview of the empty tenant. */
async function captureAll(server: string): Promise<void> {
  await capture(`${server}/ui/overview`, "sign-in", THEMES, { path: /whoami$/, status: 401 });
  for (const [name, view] of Object.entries(VIEWS)) {
    const url = await findUrl(server, view);
    if (!url) {
      console.log(`skipped ${name}: the server has no data for it`);
      continue;
    }
    await capture(url, name, THEMES);
    await capture(withParams(url, `tenant=${EMPTY_TENANT}`), `${name}-empty`, THEMES);
    await capture(url, `${name}-error`, THEMES, DATA_FAILURE);
  }
}

const demo = values.url ? undefined : await startDemo();
try {
  const server = demo?.url ?? (await serveUi(String(values.url).replace(/\/$/, "")));
  await (values.all ? captureAll : captureManual)(server);
} finally {
  await closeBrowser();
  await demo?.stop();
}
