// Dashboards: import, variables, untrusted text, editing, conflicts, versions, deletion and "Add to dashboard".

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { press } from "./support/forms";
import { poll, startServer } from "./support/server";
import { post, sendLogs, sendSamples } from "./support/telemetry";

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

// One sample per minute, as OpenTelemetry SDKs export them.
const target = { url: server.url, headers: { "X-Scope-OrgID": "shop" } };
const nowMs = Date.now();
const samples = Array.from({ length: 20 }, (_, minute) => {
  const timeMs = nowMs - (19 - minute) * 60_000;
  return [
    `queue_bytes{service_name="cart"} 2048 ${timeMs}`,
    `queue_bytes{service_name="mail"} 3145728 ${timeMs}`,
    `orders_total{service_name="cart"} ${minute * 120} ${timeMs}`,
  ];
});
// Another job is scraped every 15 seconds, which must not shorten the rate interval.
const scraped = Array.from({ length: 20 }, (_, step) => `orders_total{job="a"} 0 ${nowMs - step * 15_000}`);
await sendSamples(target, [...samples.flat(), ...scraped]);
await sendLogs(target, { service_name: "cart" }, [[msToNanos(nowMs - 60_000), "card declined"]]);

const QUEUE = { expr: 'queue_bytes{service_name=~"$service"}', legendFormat: "{{service_name}}" };
const MARKDOWN = "**Runbook** [bad](javascript:alert(1)) ![logo](https://example.com/a.png) <img src=x>";
const PANELS = [
  {
    type: "stat",
    title: "Queue",
    targets: [QUEUE],
    fieldConfig: { defaults: { unit: "bytes" } },
    vendorField: 1,
  },
  {
    type: "graph",
    title: "Orders",
    targets: [{ expr: 'rate(orders_total{job=""}[$__rate_interval])' }],
    yaxes: [{ format: "ops" }],
    legend: { values: true, max: true },
  },
  { type: "text", title: "Notes", options: { content: MARKDOWN } },
  { type: "stat", title: "Forecast", targets: [QUEUE], transformations: [{ id: "regression" }] },
  {
    type: "logs",
    title: "Lines",
    datasource: { type: "loki" },
    targets: [{ expr: '{service_name="cart"}' }],
  },
  { type: "table", title: "Sizes", targets: [{ ...QUEUE, format: "table", instant: true }] },
].map((panel, index) => ({
  ...panel,
  gridPos: { x: (index % 2) * 12, y: Math.floor(index / 2) * 6, w: 12, h: 6 },
}));
const DISTANT_PANELS = [
  { type: "text", title: "Spacer", gridPos: { x: 0, y: 18, w: 24, h: 30 } },
  {
    type: "stat",
    title: "Distant",
    targets: [{ expr: "vector(4711)" }],
    gridPos: { x: 0, y: 48, w: 6, h: 4 },
  },
];
const VARIABLE = {
  name: "service",
  type: "query",
  query: "label_values(queue_bytes, service_name)",
  includeAll: true,
};

function createDashboard(uid: string) {
  const panels = [...PANELS, ...DISTANT_PANELS];
  return {
    uid,
    title: `Shop ${uid}`,
    time: { from: "now-15m", to: "now" },
    templating: { list: [VARIABLE] },
    panels,
  };
}

function store(dashboard: object): Promise<unknown> {
  return post(
    target,
    "/grafana/api/dashboards/db",
    "application/json",
    JSON.stringify({ dashboard, overwrite: true }),
  );
}

function panel(page: Page, name: string): Locator {
  return page.getByRole("region", { name, exact: true });
}

async function exportJson(page: Page): Promise<ReturnType<typeof createDashboard>> {
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Export")]);
  return JSON.parse(await readFile(await download.path(), "utf8"));
}

async function drag(page: Page, handle: Locator, x: number, y: number): Promise<void> {
  await handle.hover();
  const box = await poll("the handle's position", () => handle.boundingBox());
  await page.mouse.down();
  await page.mouse.move(box.x + box.width / 2 + x, box.y + box.height / 2 + y, { steps: 5 });
  await page.mouse.up();
}

test("an uploaded dashboard shows its values, queries only visible panels, and leads to logs", () =>
  walk(`${server.url}/ui/dashboards?tenant=shop`, async (page) => {
    const dashboard = createDashboard("upload");
    await press(page, "Import");
    const file = {
      name: "shop.json",
      mimeType: "application/json",
      buffer: Buffer.from(JSON.stringify(dashboard)),
    };
    await page.locator("input[type=file]").setInputFiles(file);
    await press(page.getByRole("dialog"), "Import");

    await panel(page, "Queue").getByText("2 KiB").waitFor();
    await panel(page, "Orders")
      .getByText(/^2(\.00)? ops\/s$/)
      .waitFor();
    await panel(page, "Forecast").getByText('Not supported: transformation "regression"').waitFor();
    await panel(page, "Lines").getByText("card declined").waitFor();
    await panel(page, "Sizes").getByText("3145728").waitFor();
    assert.equal(await panel(page, "Notes").locator("strong").innerText(), "Runbook");
    assert.equal(await panel(page, "Notes").locator("a, img").count(), 0);
    assert.deepEqual((await exportJson(page)).panels, dashboard.panels);
    await assertAccessible(page);

    await press(page, "service: All");
    await page.getByRole("option", { name: "mail" }).click();
    await poll("only the selected service", async () =>
      /^Queue\s+3 MiB$/.test(await panel(page, "Queue").innerText()),
    );
    assert.match(page.url(), /var-service=mail/);

    // A timestamp in a URL can have the same digits.
    const isDistantQueried = async (): Promise<boolean> =>
      (await page.requests()).some((request) => decodeURIComponent(request.url()).includes("vector(4711)"));
    assert(!(await isDistantQueried()));
    await panel(page, "Distant").scrollIntoViewIfNeeded();
    await panel(page, "Distant").getByText("4711").waitFor();
    assert(await isDistantQueried());

    await panel(page, "Orders").scrollIntoViewIfNeeded();
    await panel(page, "Orders").getByRole("application").click();
    await page.getByRole("navigation", { name: "Selection" }).getByRole("link", { name: "Logs" }).click();
    await poll(
      "the service's logs",
      () => new URL(page.url()).searchParams.get("q") === '{service_name="cart"}',
    );
  }));

test("job: import a dashboard with bars, states, links and unknown options", async () => {
  const all = { expr: "queue_bytes", legendFormat: "{{service_name}}" };
  const table = { ...all, format: "table", instant: true };
  const links = [{ title: "Details", url: `/d/details/shop?var-service=$\{__data.fields.service_name}` }];
  const mappings = [{ type: "range", options: { from: 4096, result: { text: "Backlog", color: "red" } } }];
  const panels = [
    {
      type: "barchart",
      title: "Bars",
      targets: [table],
      fieldConfig: { defaults: { unit: "bytes", links } },
    },
    { type: "state-timeline", title: "States", targets: [all], fieldConfig: { defaults: { mappings } } },
    { type: "status-history", title: "History", targets: [all], options: { sparkle: "on" } },
    {
      type: "histogram",
      title: "Spread",
      targets: [{ ...all, instant: true }],
      options: { bucketSize: 2e6, combine: true },
    },
    { libraryPanel: { uid: "shared" } },
    { type: "timeseries", title: "Lines", targets: [all], fieldConfig: { defaults: { links } } },
  ].map((json, index) => ({ ...json, gridPos: { x: (index % 3) * 8, y: index, w: 8, h: 7 } }));
  const model = { type: "table", title: "Shared", targets: [table], fieldConfig: { defaults: { links } } };
  const spec = {
    title: "Variety",
    time: { from: "now-15m", to: "now" },
    links: [
      { title: "Unsafe", url: "javascript:alert(1)" },
      { title: "Related", type: "dashboards", tags: ["shop"] },
    ],
    annotations: {
      list: [
        { name: "Mail", enable: true, expr: "queue_bytes > 4096", titleFormat: "Full: {{service_name}}" },
      ],
    },
    __elements: { shared: { uid: "shared", model } },
    panels,
  };
  await store({ ...createDashboard("details"), tags: ["shop"] });

  await walk(`${server.url}/ui/dashboards?tenant=shop`, async (page) => {
    await press(page, "Import");
    await page.getByLabel("Or paste").fill(JSON.stringify({ metadata: { name: "variety" }, spec }));
    await press(page.getByRole("dialog"), "Import");

    await panel(page, "States").locator("text", { hasText: "Backlog" }).waitFor();
    await panel(page, "Spread")
      .locator("title", { hasText: "2000000 to 4000000, Count: 1" })
      .waitFor({ state: "attached" });
    await panel(page, "Lines").getByText("Full: mail").waitFor();
    assert.match(page.url(), /uid=variety/);
    await assertAccessible(page);

    assert.equal(await page.getByRole("button", { name: "1 ignored option" }).count(), 2);
    await press(panel(page, "History"), "1 ignored option");
    await page.getByRole("dialog").getByText('options.sparkle: "on"').waitFor();
    await page.keyboard.press("Escape");
    await page.getByRole("dialog").waitFor({ state: "detached" });

    assert.equal(await page.getByRole("link", { name: "Unsafe" }).count(), 0);
    await press(page, "Related");
    await page.getByRole("link", { name: "Shop details" }).waitFor();
    await page.keyboard.press("Escape");

    await panel(page, "Lines").getByRole("application").click();
    await panel(page, "Lines").getByRole("link", { name: "Details" }).waitFor();
    await press(page, "Clear the selection");

    await panel(page, "Bars").locator("text", { hasText: "3 MiB" }).last().click();
    assert.match(
      String(await page.getByRole("link", { name: "Details", exact: true }).getAttribute("href")),
      /var-service=mail/,
    );
    await panel(page, "Shared").getByRole("link", { name: "cart" }).click();
    await page.getByRole("button", { name: "service: cart" }).waitFor();
    await panel(page, "Queue").getByText("2 KiB").waitFor();
  });
});

test("a resource in schema v2 is shown, and exported as it was imported", () =>
  walk(`${server.url}/ui/dashboards?tenant=shop`, async (page) => {
    const kind = (name: string, spec: object, group?: string): object => ({ kind: name, group, spec });
    const query = kind("PanelQuery", { refId: "A", query: kind("DataQuery", QUEUE, "prometheus") });
    const queue = kind("Panel", {
      title: "Queue of $service",
      data: kind("QueryGroup", { queries: [query] }),
      vizConfig: kind("VizConfig", { fieldConfig: { defaults: { unit: "bytes" } } }, "stat"),
    });
    const item = kind("AutoGridLayoutItem", { element: { name: "queue" }, repeat: { value: "service" } });
    const tab = kind("TabsLayoutTab", { title: "Queues", layout: kind("AutoGridLayout", { items: [item] }) });
    const spec = {
      title: "Tabs",
      elements: { queue },
      layout: kind("TabsLayout", { tabs: [tab] }),
      variables: [
        kind("QueryVariable", {
          name: "service",
          includeAll: true,
          query: kind("DataQuery", { query: VARIABLE.query }, "prometheus"),
        }),
      ],
      timeSettings: { from: "now-10m", to: "now" },
    };

    await press(page, "Import");
    await page
      .getByLabel("Or paste")
      .fill(JSON.stringify({ metadata: { name: "tabs" }, ...kind("Dashboard", spec) }));
    await press(page.getByRole("dialog"), "Import");

    await panel(page, "Queue of cart").getByText("2 KiB").waitFor();
    await panel(page, "Queue of mail").getByText("3 MiB").waitFor();
    assert.match(page.url(), /uid=tabs&from=now-10m/);
    assert.match(JSON.stringify(await exportJson(page)), /"TabsLayout"/);
  }));

test("editing preserves unknown fields, detects a conflict, and can be undone", async () => {
  await store(createDashboard("edit"));
  const steps = async (page: Page): Promise<void> => {
    await press(page, "Edit");
    await press(page, "Edit Queue");
    await page.getByRole("button", { name: "Unit:" }).click();
    await press(page, "Bytes (kB, MB) Common");
    await press(page, "Apply");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await drag(page, page.locator(".react-resizable-handle").first(), 0, 76);
    await drag(page, panel(page, "Orders").getByRole("heading"), -680, 0);
    await press(page, "Remove Forecast");

    await store({ ...createDashboard("edit"), title: "Changed elsewhere" });
    await press(page, "Save");
    await press(page.getByRole("dialog"), "Save");
    await press(page, "Overwrite");
    await page.getByRole("button", { name: "Export" }).waitFor();
    await panel(page, "Queue").getByText("2.05 kB").waitFor();
    const { panels } = await exportJson(page);
    const find = (name: string) => panels.find(({ title }) => title === name);
    assert.deepEqual(
      [find("Queue")?.gridPos.h, find("Orders")?.gridPos.x, find("Forecast")],
      [8, 0, undefined],
    );
    assert.match(JSON.stringify(find("Queue")), /"vendorField":1/);

    await press(page, "Versions");
    await page.getByRole("link", { name: "Version 1" }).click();
    await press(page, "Restore this version");
    await press(page, "Restore");
    await page.getByRole("button", { name: "Edit", exact: true }).waitFor();
    await panel(page, "Queue").getByText("2 KiB").waitFor();

    await page.goto(`${server.url}/ui/dashboards?tenant=shop`);
    await press(page, "Delete Shop edit");
    await press(page, "Delete");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await page.getByRole("radio", { name: "Recently deleted" }).click();
    await press(page, "Restore Shop edit");
    await press(page, "Restore");
    await panel(page, "Queue").getByText("2 KiB").waitFor();

    await page.goto(`${server.url}/ui/dashboards?tenant=shop`);
    for (const view of ["Current", "Recently deleted"]) {
      await page.getByRole("radio", { name: view }).click();
      await press(page, "Delete Shop edit");
      await press(page, "Delete");
      await page.getByRole("button", { name: "Delete Shop edit" }).waitFor({ state: "detached" });
    }
    await page.getByText("Deleted dashboards stay here").waitFor();
  };
  await walk(`${server.url}/ui/dashboard?tenant=shop&uid=edit`, steps, { expectsFailedRequests: true });
});

test("a new dashboard gets a variable and a panel with a threshold", () =>
  walk(`${server.url}/ui/dashboards?tenant=shop`, async (page) => {
    const dialog = page.getByRole("dialog");
    await press(page, "New dashboard");
    await dialog.getByLabel("Title").fill("Fresh");
    await press(page, "Create");

    await press(page, "Settings and variables");
    await press(page, "Add variable");
    await dialog.getByLabel("Variable name").fill("service");
    await dialog.getByLabel("Variable query").fill(VARIABLE.query);
    await press(page, "Apply");

    await press(page, "Add panel");
    await dialog.getByRole("textbox", { name: "Title" }).fill("Backlog");
    await dialog.getByRole("textbox", { name: "Query A" }).fill(QUEUE.expr);
    await press(page, "Add threshold");
    await dialog.getByRole("textbox", { name: "Threshold 1" }).fill("4096");
    await press(page, "Apply");

    await press(page, "Save");
    await press(dialog, "Save");
    await page.getByRole("button", { name: "Export" }).waitFor();
    await page.getByRole("button", { name: "service: cart" }).waitFor();
    await panel(page, "Backlog").getByText("Threshold 4 KiB").waitFor();
  }));

test("a chart, a log search and a SQL result are added to a dashboard", () =>
  walk(`${server.url}/ui/metrics?tenant=shop&q=queue_bytes`, async (page) => {
    async function startAdding(title: string): Promise<void> {
      await settle(page);
      await page.getByRole("button", { name: "Request options" }).last().click();
      await page.getByRole("menuitem", { name: "Add to dashboard" }).click();
      await page.getByLabel("Panel title").fill(title);
    }
    await startAdding("Queues");
    await page.getByLabel("Dashboard title").fill("Collected");
    await press(page, "Add");
    await panel(page, "Queues").getByRole("application").waitFor();

    for (const [screen, query, text] of [
      ["logs", '{service_name="cart"}', "card declined"],
      ["sql", "SELECT 6 * 7 AS answer", "42"],
    ] as const) {
      await page.goto(`${server.url}/ui/${screen}?tenant=shop&q=${encodeURIComponent(query)}`);
      await startAdding(screen);
      await page.getByRole("dialog").getByText("New dashboard").first().click();
      await page.getByRole("option", { name: "Collected" }).click();
      await press(page, "Add");
      await panel(page, screen).getByText(text).waitFor();
    }
    await panel(page, "Queues").getByRole("application").waitFor();
  }));

test("the log volume becomes a panel with bars whose window follows the step", () =>
  walk(`${server.url}/ui/logs?tenant=shop`, async (page) => {
    await page
      .getByRole("region", { name: "Volume" })
      .getByRole("button", { name: "Request options" })
      .click();
    await page.getByRole("menuitem", { name: "Add to dashboard" }).click();
    await page.getByLabel("Dashboard title").fill("Log volume");

    const saving = page.waitForRequest("**/api/dashboards/db");
    await press(page, "Add");
    const [{ targets, fieldConfig }] = (await saving).postDataJSON().dashboard.panels;
    assert.match(targets[0].expr, /\[\$__auto\]\)\)$/);
    assert.equal(fieldConfig.defaults.custom.drawStyle, "bars");

    await panel(page, "Volume").getByRole("application").waitFor();
    assert.doesNotMatch(await panel(page, "Volume").innerText(), /detected_level/);
  }));
