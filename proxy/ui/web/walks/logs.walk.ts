// Walks through the logs screen: paging, long lines, filters, permalinks, export and the live tail.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { ORDER_TRACE_ID, sendMegabyteLine, sendOrderLines } from "./support/largeData";
import { poll, startServer, type TestServer } from "./support/server";
import { sendLogs } from "./support/telemetry";

let server: TestServer;

function logsUrl(query: string): string {
  return `${server.url}/ui/logs?${new URLSearchParams({ q: query })}`;
}

function rows(page: Page): Locator {
  return page.getByRole("table", { name: "Log lines" }).locator("tbody").getByRole("row");
}

before(async () => {
  server = await startServer();
  await sendOrderLines(server, 2500);
  await sendMegabyteLine(server);
});

after(async () => {
  await closeBrowser();
  await server.stop();
});

test("shows recent lines without a query, and pages through all of them", () =>
  walk(`${server.url}/ui/logs`, async (page) => {
    await page.getByText("Newest 1,000 lines, scroll for more").waitFor();
    const line25 = await rows(page).nth(24).boundingBox();
    assert.ok(line25 && line25.y + line25.height < 888, "25 lines are visible");
    await assertAccessible(page);
    await rows(page).first().hover();
    await poll("the last page", async () => {
      await page.mouse.wheel(0, 100_000);
      return page.getByText("order 0 charged").isVisible();
    });
    await page.getByText("2,501 lines", { exact: true }).waitFor();
  }));

test("clips a line of 1 MB, and copies all of it", () =>
  walk(`${logsUrl('{service_name="dump"}')}&wrap=1`, async (page) => {
    assert.ok((await rows(page).innerText()).length < 2100);
    await rows(page).click();
    await page.getByText("First 50,000 of 1,000,003 characters").waitFor();
    await page.getByRole("button", { name: "Copy the whole line" }).click();
    await poll("the copy", () =>
      page.evaluate(async () => (await navigator.clipboard.readText()).endsWith("end")),
    );
  }));

test("filters by a field and by a pattern, exports the result, and goes back", () =>
  walk(logsUrl('{service_name="payment"}'), async (page) => {
    await page.getByRole("button", { name: "card", exact: true }).click();
    const amex = page
      .getByRole("list", { name: "Values of card" })
      .getByRole("listitem")
      .filter({ hasText: "amex" });
    assert.match(await amex.innerText(), /amex\s+25$/);
    await amex.hover();
    await amex.getByRole("button", { name: "Include amex" }).click();
    await page.getByText("25 lines", { exact: true }).waitFor();
    assert.equal(new URL(page.url()).searchParams.get("q"), '{service_name="payment"} | json | card="amex"');

    const download = page.waitForEvent("download");
    await page.getByRole("button", { name: "Export" }).click();
    await page.getByRole("menuitem", { name: "CSV" }).click();
    const csv = readFileSync(await (await download).path(), "utf8")
      .trim()
      .split("\n");
    assert.equal(csv.length, 26);
    assert.match(csv[1] ?? "", /"error","payment",.*order 50 charged/);
    await page.getByRole("button", { name: "Close" }).click();

    await page.goBack();
    await page.getByText("Newest 1,000 lines").waitFor();
    await page.getByRole("radio", { name: "Patterns" }).click();
    await page.getByRole("table", { name: "Log patterns" }).getByText("trace_id").click();
    await page.getByText("25 lines", { exact: true }).waitFor();
  }));

test("opens a line by keyboard, and its permalink shows the surrounding lines", () =>
  walk(logsUrl('{service_name="payment"} |= "amex"'), async (page) => {
    const panel = page.getByRole("complementary", { name: "Log line" });
    await rows(page).first().press("Enter");
    await panel.getByText("order 2450 charged", { exact: true }).waitFor();
    await page.keyboard.press("ArrowDown");
    await panel.getByText("order 2350 charged", { exact: true }).waitFor();
    assert.match(
      String(await panel.getByRole("link", { name: "Open trace" }).getAttribute("href")),
      RegExp(ORDER_TRACE_ID),
    );
    await assertAccessible(page);
    await panel.getByRole("button", { name: "Copy link to this line" }).click();
    await page.goto(
      await poll("the link", () =>
        page.evaluate(() =>
          navigator.clipboard.readText().then((text) => (text.includes("line=") ? text : "")),
        ),
      ),
    );
    await panel.getByRole("radio", { name: "Surrounding lines" }).click();
    await settle(page);
    const texts = await panel.getByRole("listitem").allInnerTexts();
    assert.deepEqual(
      texts.map((text) => Number(/order (\d+)/.exec(text)?.[1])),
      Array.from({ length: 21 }, (_, index) => 2360 - index),
    );
  }));

test("plain words search all streams, from a link and from the editor", () =>
  walk(logsUrl("AMEX"), async (page) => {
    await page.getByText("25 lines", { exact: true }).waitFor();
    await page.getByLabel("LogQL query", { exact: true }).fill('amex "order 2450"');
    await page.getByRole("button", { name: "Run" }).click();
    await page.getByText("1 line", { exact: true }).waitFor();
    assert.match(new URL(page.url()).searchParams.get("q") ?? "", /^\{.*\(\?i\)order 2450"$/);
  }));

test("the patterns include a line that occurs only once", async () => {
  const texts = ["kernel <panic> at 17", "user ann logged in", "user bob logged in", "user eve logged in"];
  const lines = texts.map((text, index) => [msToNanos(Date.now() - 60_000 + index), text] as const);
  await sendLogs({ url: server.url, headers: { "X-Scope-OrgID": "rare" } }, { service_name: "host" }, lines);
  await walk(`${server.url}/ui/logs?tenant=rare&view=patterns`, async (page) => {
    await page.getByText("2 patterns in 4 lines · 1 rare").waitFor();
    await page.getByRole("button", { name: "Rarest first" }).click();
    await page.locator('[aria-rowindex="2"]').getByText("kernel <panic>").click();
    await rows(page).getByText("kernel <panic> at 17").waitFor();
    await page.getByText("1 line", { exact: true }).waitFor();
  });
});

test("a view is saved, replaced, restored, shared and found in the command palette", async () => {
  const name = "<b>amex</b> 50%/day?";
  const press = (page: Page, label: string): Promise<void> =>
    page.getByRole("button", { name: label, exact: true }).click();
  async function save(page: Page): Promise<void> {
    await press(page, "Views");
    await page.getByLabel("Name of the current view").fill(name);
    await press(page, "Save view");
  }

  async function manageView(page: Page): Promise<string> {
    const link = page.getByRole("dialog", { name: "Views" }).getByRole("link", { name });
    await save(page);
    await link.waitFor();
    await assertAccessible(page);

    await page.goto(`${logsUrl("amex")}&from=now-6h`);
    await save(page);
    await press(page, "Replace view");
    await poll("the replacement", async () => (await link.getAttribute("href"))?.includes("now-6h"));

    await press(page, `Delete ${name}`);
    await page.getByText("This tenant has no saved views").waitFor();
    await press(page, "Undo");
    await press(page, `Copy link to ${name}`);
    return poll("the link", () =>
      page.evaluate(() =>
        navigator.clipboard.readText().then((text) => (text.includes("now-6h") ? text : "")),
      ),
    );
  }
  const shared = await walk(logsUrl("visa"), manageView, { expectsFailedRequests: true });

  await walk(`${server.url}/ui/sql`, async (page) => {
    await settle(page);
    await page.keyboard.press("Control+k");
    await page.getByRole("dialog").getByText(name).click();
    await page.getByText("25 lines", { exact: true }).waitFor();
    assert.equal(page.url(), shared);
  });
});
