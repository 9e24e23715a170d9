// Builds a dashboard in the editor, uses the options of its charts, and tries every way to lose unsaved edits.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { DAY_MS } from "../src/lib/time";
import { assertAccessible, closeBrowser, readDownload, walk } from "./support/browser";
import { press } from "./support/forms";
import { startServer } from "./support/server";
import { post, sendSamples } from "./support/telemetry";

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

const nowMs = Date.now();
const times = Array.from({ length: 20 }, (_, minute) => nowMs - (20 - minute) * 60_000);
await sendSamples(server, [
  ...times.map((timeMs) => `queue_bytes{queue="inbound"} 1024 ${timeMs - 7 * DAY_MS}`),
  ...times.flatMap((timeMs) => [
    `queue_bytes{queue="inbound"} 2048 ${timeMs}`,
    `queue_bytes{queue="outbound"} 8192 ${timeMs}`,
    `wait_seconds{queue="=cmd"} 0.25 ${timeMs}`,
  ]),
]);

async function choose(page: Page, field: string, option: string): Promise<void> {
  await page.getByRole("button", { name: new RegExp(` ${field}$`) }).click();
  await page.getByRole("option", { name: option }).click();
}

async function selectPanelAction(panel: Locator, name: string): Promise<void> {
  await press(panel, "Panel options");
  await panel.page().getByRole("menuitem", { name }).click();
}

function store(dashboard: object): Promise<void> {
  return post(server, "/grafana/api/dashboards/db", "application/json", JSON.stringify({ dashboard }));
}

test("job: build a dashboard", () =>
  walk(`${server.url}/ui/dashboards`, async (page) => {
    await press(page, "New dashboard");
    await page.getByRole("dialog").getByLabel("Title").fill("Mail");
    await press(page, "Create");

    await press(page, "Add panel");
    await page.getByRole("textbox", { name: "Title" }).fill("Queues");
    await page.getByRole("textbox", { name: "Query A" }).pressSequentially("queue_b");
    await page.getByRole("option", { name: "queue_bytes" }).click();
    await page.getByLabel("Name in the legend").fill("{{queue}}");
    await page.getByRole("button", { name: /^Unit: / }).click();
    await press(page, "Bytes (KiB, MiB) Common");
    await choose(page, "Stacking", "Stacked");
    await press(page, "Max");
    await choose(page, "Sort by", "Max");

    await press(page, "Add query");
    await page.getByRole("textbox", { name: "Query B" }).pressSequentially("wait_s");
    await page.getByRole("option", { name: "wait_seconds" }).waitFor();
    await page.keyboard.press("Escape");
    await page.keyboard.type("econds");
    await page.getByLabel("Name in the legend").last().fill("{{queue}}");
    await page.getByRole("button", { name: "Right axis", exact: true }).last().click();
    await page.getByRole("button", { name: "Right axis unit" }).click();
    await press(page, "Seconds Common");
    await page.getByRole("row", { name: "250 ms" }).waitFor();
    await assertAccessible(page);
    await press(page, "Apply");

    await press(page, "Save");
    await page.getByLabel("Description of the change").fill("First panel");
    await press(page.getByRole("dialog"), "Save");
    await page.getByRole("button", { name: "Export" }).waitFor();
    await page.reload();

    const panel = page.getByRole("region", { name: "Queues" });
    await panel.getByRole("row", { name: "250 ms" }).waitFor();
    const rows = await panel.locator("tbody tr").allTextContents();
    assert.deepEqual(rows, ["outbound8 KiB", "inbound2 KiB", "=cmd(right axis)250 ms"]);
    assert.equal(await panel.getByRole("application").count(), 1);

    const csv = await readDownload(page, () => selectPanelAction(panel, "Download CSV"));
    assert.match(csv, /^"Time \(UTC\)","inbound","outbound","'=cmd"\n"[\d :-]+",2048,8192,0.25\n/);

    await choose(page, "Compare with an earlier period", "last week");
    await selectPanelAction(panel, "Full screen");
    await page.getByRole("dialog").getByRole("row", { name: "inbound (last week) 1 KiB" }).waitFor();
  }));

test("a saved range is rounded, legends map values, and a table is exported", async () => {
  const mappings = [{ type: "value", options: { 24: { text: "One day" } } }];
  const targets = [{ expr: "vector($__range_s / 3600)", legendFormat: "Length" }];
  const panels = [
    {
      type: "timeseries",
      title: "Mapped",
      targets,
      options: { legend: { calcs: ["max"] } },
      fieldConfig: { defaults: { mappings } },
    },
    { type: "table", title: "Hours", targets: [{ ...targets[0], format: "table", instant: true }] },
  ].map((panel, index) => ({ ...panel, gridPos: { x: 12 * index, y: 0, w: 12, h: 6 } }));
  await store({ uid: "rounded", title: "Rounded", time: { from: "now-1d/d", to: "now-1d/d" }, panels });
  await store({ uid: "invalid", title: "Invalid", time: { from: "last tuesday", to: "now" } });

  await walk(`${server.url}/ui/dashboard?uid=rounded`, async (page) => {
    await page.getByRole("row", { name: "Length One day" }).waitFor();
    const table = page.getByRole("region", { name: "Hours" });
    await table.getByRole("cell", { name: "24", exact: true }).waitFor();
    const csv = await readDownload(page, () => selectPanelAction(table, "Download CSV"));
    assert.match(csv, /^"Time \(UTC\)","Value"\n"[\d-]+ 00:00:00",24\n$/);

    await page.goto(`${server.url}/ui/dashboard?uid=invalid`);
    await page.getByRole("button", { name: "Time range: Invalid range" }).waitFor();
  });
});

test("unsaved edits survive Escape, links, the palette, a tenant change, Back and closing the tab", async () => {
  await store({ uid: "draft", title: "Draft" });

  await walk(`${server.url}/ui/dashboard?uid=draft`, async (page) => {
    const question = page.getByRole("dialog", { name: "Discard unsaved changes?" });
    const goBack = (): Promise<void> => page.evaluate(() => history.back());
    const isUnloadBlocked = (): Promise<boolean> =>
      page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));
    async function keepEditing(): Promise<void> {
      await press(question, "Keep editing");
      await question.waitFor({ state: "detached" });
    }

    // A form without changes closes immediately.
    await press(page, "Edit");
    await press(page, "Add row");
    await page.keyboard.press("Escape");
    assert.equal(await isUnloadBlocked(), false);

    await press(page, "Add row");
    await page.getByRole("textbox", { name: "Title" }).fill("Storage");
    await page.keyboard.press("Escape");
    await keepEditing();
    await goBack();
    await keepEditing();
    await press(page, "Apply");

    await page.getByRole("navigation", { name: "Screens" }).getByRole("link", { name: "Logs" }).click();
    await keepEditing();

    await page.keyboard.press("Control+k");
    await page.getByRole("menuitem", { name: "Service map" }).click();
    await keepEditing();

    await press(page, "Tenant: default");
    await page.getByLabel("Open another tenant").fill("other");
    await page.keyboard.press("Enter");
    await keepEditing();

    // Another time range keeps the editor open, so neither it nor its Back needs a confirmation.
    await press(page, "Zoom out");
    await goBack();
    await page.getByRole("button", { name: "Time range: Last hour" }).waitFor();
    await page.getByRole("button", { name: "Edit Storage" }).waitFor();
    assert.equal(await isUnloadBlocked(), true);

    await goBack();
    await press(question, "Discard changes");
    await page.getByText("No panels").waitFor();
    assert.equal(await isUnloadBlocked(), false);
  });
});

test("all queries of a chart are added to a dashboard, and a discarded form closes", () =>
  walk(`${server.url}/ui/metrics?q=queue_bytes&q=wait_seconds&overlay2=on`, async (page) => {
    async function startAdding(): Promise<void> {
      await press(page, "Request options");
      await page.getByRole("menuitem", { name: "Add to dashboard" }).click();
      await page.getByLabel("Dashboard title").fill("Both");
    }

    await press(page, "Log scale");
    await startAdding();
    await page.evaluate(() => history.back());
    await press(page, "Discard changes");
    await page.getByLabel("Dashboard title").waitFor({ state: "detached" });
    assert.doesNotMatch(page.url(), /log_scale/);

    await startAdding();
    await press(page, "Add");
    await page.getByRole("button", { name: /^wait_seconds.*\(right axis\)/ }).waitFor();
  }));

test("an open form keeps its edits during a refresh while the scrape interval cannot be measured", async () => {
  const panels = [{ type: "text", targets: [{ expr: "rate(queue_bytes[$__rate_interval])" }] }];
  await store({ uid: "unmeasured", title: "Unmeasured", panels });

  const probe = /count_over_time/;
  const prepare = (page: Page): Promise<unknown> =>
    page.route(probe, (route) => route.fulfill({ status: 422 }));
  async function steps(page: Page): Promise<void> {
    await press(page, "Add row");
    await page.getByRole("textbox", { name: "Title" }).fill("Storage");

    // The dialog covers the button, which has the same effect as the periodic refresh.
    await Promise.all([
      page.waitForResponse(probe),
      page.locator('[aria-label="Refresh"]').dispatchEvent("click"),
    ]);
    assert.equal(await page.getByRole("textbox", { name: "Title" }).inputValue(), "Storage");
  }
  await walk(`${server.url}/ui/dashboard?uid=unmeasured&edit=1`, steps, {
    prepare,
    expectsFailedRequests: true,
  });
});
