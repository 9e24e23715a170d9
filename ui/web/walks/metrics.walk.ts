// Walks through the metrics screen: exploring without typing, comparing, zooming, sharing and exporting.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { DAY_MS } from "../src/lib/time";
import { assertAccessible, closeBrowser, readDownload, settle, walk } from "./support/browser";
import { poll, startServer } from "./support/server";
import { sendSamples } from "./support/telemetry";

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

const nowMs = Date.now();
const minutes = Array.from({ length: 50 }, (_, minute) => minute);
await sendSamples(
  server,
  minutes.map(
    (minute) => `queue_bytes{job="mail",queue="outbound"} 256 ${nowMs - 7 * DAY_MS - (50 - minute) * 60_000}`,
  ),
);
await sendSamples(server, [
  ...minutes.flatMap((minute) => {
    const timeMs = nowMs - (50 - minute) * 60_000;
    return [
      `queue_bytes{job="mail",queue="inbound"} ${1024 * (minute + 1)} ${timeMs}`,
      `queue_bytes{job="mail",queue="outbound"} 512 ${timeMs}`,
      `send_seconds_bucket{job="mail",le="0.5"} ${60 * minute} ${timeMs}`,
      `send_seconds_bucket{job="mail",le="+Inf"} ${120 * minute} ${timeMs}`,
    ];
  }),
  // The outliers are the last series in label order.
  ...Array.from(
    { length: 130 },
    (_, id) => `lag{id="${id}"} ${{ 98: 0, 99: 700 }[id] ?? 5} ${nowMs - 600_000}`,
  ),
  ...Array.from({ length: 130 }, (_, worker) => `worker_up{worker="${worker}"} 1 ${nowMs - 60_000}`),
]);

function graph(page: Page): Locator {
  return page.getByRole("application", { name: "Graph" });
}

/** Returns the tooltip of the keyboard cursor after some keys. */
async function readTooltip(page: Page, ...keys: string[]): Promise<string> {
  await settle(page);
  await page.mouse.move(0, 0);
  await graph(page).focus();
  for (const key of keys) await page.keyboard.press(key);
  return page.getByRole("tooltip").innerText();
}

test("job: explore metrics without PromQL", () =>
  walk(`${server.url}/ui/metrics`, async (page) => {
    await page.getByRole("row", { name: "send_seconds_bucket histogram" }).click();
    await page.getByRole("row", { name: /histogram_quantile.* 500 ms/ }).waitFor();
    await page.getByRole("button", { name: "Group by" }).click();
    await page.getByRole("button", { name: "job" }).click();
    await page.getByRole("row", { name: 'job="mail" 500 ms' }).waitFor();
    await page.getByRole("radio", { name: "Heatmap" }).click();
    await page.getByRole("application", { name: "Heatmap" }).hover();
    await page.getByRole("tooltip").getByText("30", { exact: true }).waitFor();

    await page.getByRole("button", { name: "Add query" }).click();
    await page.getByRole("row", { name: "worker_up" }).click();
    await page.getByText("1 series + 100 of 130 series").waitFor();
    assert.equal(await graph(page).count(), 1);
    await page.getByRole("row", { name: 'Query 2: worker="0" (right axis) 1' }).waitFor();
    await page.getByRole("button", { name: "Same chart as query 1" }).click();
    await page.getByRole("application", { name: "Heatmap" }).waitFor();
    await page.getByRole("button", { name: "Show up to 500 series" }).click();
    await page.getByRole("button", { name: "Remove query 1" }).click();
    await page.getByRole("region", { name: "Result" }).getByText("130 series", { exact: true }).waitFor();
    await graph(page).waitFor();

    await page.getByRole("button", { name: "Filter by label" }).click();
    const filter = page.getByRole("dialog", { name: "Filter by label" });
    for (const name of ["worker", "7", "12", "Done"])
      await filter.getByRole("button", { name, exact: true }).click();
    await page.getByText("2 series", { exact: true }).waitFor();
    assert.equal(new URL(page.url()).searchParams.get("q"), 'worker_up{worker=~"7|12"}');
    await page.getByRole("button", { name: "Remove filter" }).click();
    await page.getByText("130 series", { exact: true }).waitFor();
  }));

test("job: compare with last week", () =>
  walk(`${server.url}/ui/metrics?q=queue_bytes`, async (page) => {
    async function compareWith(period: string): Promise<void> {
      await page.getByRole("button", { name: "Compare with an earlier period" }).click();
      await page.getByRole("option", { name: period }).click();
    }

    await compareWith("yesterday");
    await page.getByText("No data for the same period yesterday.").waitFor();

    await compareWith("last week");
    await page.getByRole("row", { name: 'queue="outbound" (last week) 256 B' }).click();
    assert.match(
      await readTooltip(page),
      /\d\s+queue="outbound"\s+512 B\s+queue="outbound" \(last week\)\s+256 B$/,
    );
  }));

test("job: export CSV, use the keyboard", () =>
  walk(`${server.url}/ui/metrics`, async (page) => {
    async function tabTo(name: string): Promise<void> {
      const target = page.getByRole("button", { name }).and(page.locator(":focus"));
      await poll(`the focus on ${name}`, () => page.keyboard.press("Tab").then(() => target.count()));
    }

    await settle(page);
    await page.keyboard.press("/");
    await page.keyboard.type("queue_bytes");
    await page.keyboard.press("Enter");
    await graph(page).waitFor();

    await tabTo("Download CSV");
    const csv = await readDownload(page, () => page.keyboard.press("Enter"));
    const lines = csv.trim().split("\n");
    assert.equal(lines[0], '"Time (UTC)","queue=""inbound""","queue=""outbound"""');
    assert.match(lines.at(-1) ?? "", /^"\d{4}-\d\d-\d\d [\d:]{8}",51200,512$/);

    await tabTo("Full screen");
    await page.keyboard.press("Enter");
    const enlarged = page.getByRole("dialog").getByRole("application");
    await enlarged.focus();
    await page.getByRole("tooltip").getByText("50 KiB").waitFor();
    assert.ok(Number((await enlarged.boundingBox())?.height) > 600);
    await page.keyboard.press("Escape");
    await enlarged.waitFor({ state: "detached" });
  }));

test("Today and Yesterday follow the calendar, and an invalid range is reported", () =>
  walk(`${server.url}/ui/metrics?q=queue_bytes&from=now/x`, async (page) => {
    await page.getByRole("button", { name: "Time range: Invalid range" }).click();
    await page.getByRole("button", { name: "Yesterday" }).click();
    await page.getByRole("button", { name: "Copy link" }).click();
    const link = new URL(await poll("the link", () => page.evaluate(() => navigator.clipboard.readText())));
    const [startMs = 0, endMs = 0] = ["from", "to"].map((name) =>
      Date.parse(link.searchParams.get(name) ?? ""),
    );
    assert.deepEqual([startMs % DAY_MS, endMs - startMs], [0, DAY_MS]);
    assert.ok(endMs <= Date.now() && endMs > nowMs - DAY_MS);

    await page.getByRole("button", { name: "Time range: Yesterday" }).click();
    await page.getByRole("button", { name: "Today" }).click();
    await page.getByRole("button", { name: "Time range: Today" }).waitFor();
  }));

test("job: zoom, go back, share: Back undoes a drag zoom and the isolation of a series", () =>
  walk(`${server.url}/ui/metrics?q=queue_bytes`, async (page) => {
    await page.getByText('All series: queue_bytes{job="mail"}').waitFor();
    await page.getByRole("row", { name: 'queue="inbound" 50 KiB 1 KiB' }).click();
    assert.doesNotMatch(await readTooltip(page), /outbound/);
    await assertAccessible(page);

    const { x, y, width } = (await graph(page).boundingBox()) ?? assert.fail("the graph is not visible");
    await page.mouse.move(x + width / 2, y + 50);
    await page.mouse.down();
    await page.mouse.move(x + width * 0.75, y + 50);
    await page.mouse.up();
    await page.getByRole("row", { name: /inbound" 3\d KiB 2\d KiB/ }).waitFor();

    await page.goBack();
    await page.getByRole("row", { name: 'queue="inbound" 50 KiB 1 KiB' }).waitFor();
    await page.getByRole("button", { name: "Show all series" }).waitFor();
    await page.goBack();
    assert.match(await readTooltip(page, "ArrowDown"), /outbound/);
    await page.keyboard.press("Enter");
    await page.getByRole("complementary", { name: "Related" }).waitFor();
    assert.match(new URL(page.url()).searchParams.get("related") ?? "", /outbound/);
  }));

test("job: zoom, go back, share: a copied link shows identical data in another time zone", async () => {
  const readData = async (page: Page): Promise<string[]> => [
    await readTooltip(page, "PageUp", "PageUp"),
    await page.getByRole("table", { name: "Series" }).innerText(),
  ];
  const [link, original] = await walk(
    `${server.url}/ui/metrics?q=queue_bytes&from=now-30m`,
    async (page) => {
      const data = await readData(page);
      await page.getByRole("button", { name: "Copy link" }).click();
      const copied = await poll("the link", () => page.evaluate(() => navigator.clipboard.readText()));
      return [copied, data] as const;
    },
    { timezoneId: "America/Los_Angeles" },
  );
  assert.doesNotMatch(link, /now/);
  assert.match(original[0] ?? "", /inbound"\s+4\d KiB/);
  assert.deepEqual(await walk(link, readData, { timezoneId: "Asia/Kolkata" }), original);
});

test("the series limit keeps the highest or the lowest series", () =>
  walk(`${server.url}/ui/metrics?q=lag&series_sort=-Max`, async (page) => {
    await page.getByText("100 of 130 series", { exact: true }).waitFor();
    await page.getByRole("row", { name: 'id="99" 700' }).waitFor();

    await page.getByRole("button", { name: "Series to show" }).click();
    await page.getByRole("option", { name: "lowest" }).click();
    await page.getByRole("button", { name: "Max", exact: true }).click();
    await page.getByRole("row", { name: 'id="98" 0' }).waitFor();
  }));
