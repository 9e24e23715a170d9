// Walks through the logs screen: searches, charts, paging, long lines, filters, permalinks, export and the live tail.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { press } from "./support/forms";
import { ORDER_TRACE_ID, sendMegabyteLine, sendOrderLines } from "./support/largeData";
import { poll, startServer, type TestServer } from "./support/server";
import { post, sendLogs, type WriteTarget } from "./support/telemetry";

let server: TestServer;

function logsUrl(query: string): string {
  return `${server.url}/ui/logs?${new URLSearchParams({ q: query })}`;
}

function rows(page: Page): Locator {
  return page.getByRole("table", { name: "Log lines" }).locator("tbody").getByRole("row");
}

function mixedTenant(): WriteTarget {
  return { url: server.url, headers: { "X-Scope-OrgID": "mixed" } };
}

/** Writes numbered lines in three formats. `region` is a label of one stream, and a field in a line of another. */
async function sendMixedLines(): Promise<void> {
  const orders = { service_name: "orders", region: "eu" };
  const web = { service_name: "web", zone: "b" };
  const lines: [stream: Record<string, string>, line: string, metadata?: Record<string, string>][] = [
    [
      orders,
      '{"msg":"#1 Error: timeout https://shop.example/a?b=1 12:30:01 a-b","status":504,"http":{"method":"PUT"}}',
    ],
    [orders, '{"msg":"#2 error: connection refused","level":"ERROR","status":502}'],
    [orders, '{"msg":"#3 done","status":200}', { user_id: "42" }],
    [web, 'msg="#4 done" status=ok took=20ms region=eu', { user_id: "42" }],
    [web, 'msg="#5 error: refused the connection" status=500 took=1.5s'],
    [web, 'msg="#6 done" took=slow'],
    [{ service_name: "cron" }, "#7 TIMEOUT at db:5432"],
    [{ service_name: "cron" }, "#8 done", { level: "warn" }],
  ];

  const startMs = Date.now() - 60_000;
  for (const [index, [stream, line, metadata = {}]] of lines.entries()) {
    await sendLogs(mixedTenant(), stream, [[msToNanos(startMs + index), line, metadata]]);
  }
}

before(async () => {
  server = await startServer();
  await sendOrderLines(server, 2500);
  await sendMegabyteLine(server);
  await sendMixedLines();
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
    await page.getByRole("dialog", { name: "Export" }).waitFor({ state: "detached" });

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

    await press(panel, "Show 50 on each side");
    await panel.getByText("order 2400 charged").waitFor();
    await settle(page);
    const tab = await panel.getByRole("radio", { name: "Details" }).boundingBox();
    assert.ok(tab && tab.y > 0, "the tabs stay visible");
  }));

test("on a phone, a message has the whole width, and the navigation cuts no label", () =>
  walk(
    logsUrl("amex"),
    async (page) => {
      const message = await rows(page).first().getByRole("cell").last().boundingBox();
      assert.ok(message && message.width > 330 && message.x + message.width < 390, JSON.stringify(message));
      await assertAccessible(page);

      const seen = new Set<string>();
      const links = page.getByRole("navigation").getByRole("link");
      const bar = await page.locator(".rail-groups").boundingBox();
      for (let step = 0; step < 5; step++) {
        for (const label of await links.locator("span").all()) {
          const box = await label.boundingBox();
          assert.ok(box && bar);
          if (box.x + box.width <= 1 || box.x >= bar.width - 1) continue;

          assert.ok(box.x >= 0 && box.x + box.width <= bar.width, await label.innerText());
          seen.add(await label.innerText());
        }
        await press(page, "More screens");
      }
      assert.equal(seen.size, await links.count());
    },
    { viewport: { width: 390, height: 800 } },
  ));

test("the words of a link with `q` stay literal", () =>
  walk(logsUrl('AMEX "order 2450"'), async (page) => {
    await page.getByText("1 line", { exact: true }).waitFor();
    await page.goto(logsUrl("amex -visa"));
    await page.getByText("No log lines").waitFor();
  }));

async function search(page: Page, text: string): Promise<void> {
  await page.getByLabel("LogQL query", { exact: true }).fill(text);
  await page.getByRole("button", { name: "Run" }).click();
  await settle(page);
}

/** Returns the numbers of the visible lines of `sendMixedLines`. */
async function lineNumbers(page: Page): Promise<string> {
  const texts = await rows(page).allInnerTexts();
  return texts
    .map((text) => /#(\d)/.exec(text)?.[1])
    .sort()
    .join("");
}

test("job: search logs", () =>
  walk(`${server.url}/ui/logs?tenant=mixed`, async (page) => {
    const cases = [
      ["service_name:orders", "123"],
      ["error -timeout", "25"],
      ["service_name:cron warn", "8"],
      ['service_name:cron "warn"', ""],
      ["done -warn", "346"],
      ["timeout OR refused", "1257"],
      ["status>=500", "125"],
      ["service:web -status>=500", "46"],
      ['"connection refused" level:error', "2"],
      ["http.method:P* OR took>1s", "15"],
      ["user.id:42 OR timeout", "1347"],
      ["region:eu", "1234"],
      ["-zone:a -user.id:*", "125678"],
      ["Error: timeout https://shop.example/a?b=1 12:30:01 a-b", "1"],
      ["db:5432", "7"],
    ] as const;
    for (const [text, expected] of cases) {
      await search(page, text);
      assert.equal(await lineNumbers(page), expected, text);
    }
    await page.getByText("No searched line has a field named db").waitFor();

    await search(page, "status>=high");
    await page.getByRole("alert").getByText("Cannot compare status with high").waitFor();

    await search(page, "user.id:42 zone:b");
    const logql = '{zone="b"} | user_id="42"';
    assert.equal(await page.getByLabel("Resulting LogQL").innerText(), logql);
    await assertAccessible(page);
    await page.reload();
    await page.getByRole("button", { name: "Edit as LogQL" }).click();
    await page.getByLabel("LogQL query", { exact: true }).filter({ hasText: logql }).waitFor();
    await settle(page);
    assert.equal(await lineNumbers(page), "4");
  }));

test("job: chart logs by a field", () =>
  walk(`${server.url}/ui/logs?search=service_name:payment`, async (page) => {
    const volume = page.getByRole("region", { name: "Volume" });
    async function chartBy(field: string): Promise<string[]> {
      await volume.getByRole("button", { name: "Chart by" }).click();
      await page.getByRole("option", { name: `By ${field}`, exact: true }).click();
      await volume.getByLabel(`Log volume by ${field}`).waitFor();
      await settle(page);
      return volume.locator(".logs-legend").getByRole("button").allInnerTexts();
    }

    assert.deepEqual((await chartBy("msg")).slice(8), ["(other values)"]);
    assert.deepEqual(await chartBy("card"), ["visa", "amex"]);
    await assertAccessible(page);

    await volume.getByRole("button", { name: "amex" }).click();
    await page.getByText("25 lines", { exact: true }).waitFor();
    assert.equal(new URL(page.url()).searchParams.get("search"), "service_name:payment card:amex");
  }));

test("job: log context and live tail", () =>
  walk(
    `${server.url}/ui/logs?tenant=mixed&search=status:502`,
    async (page) => {
      const panel = page.getByRole("complementary", { name: "Log line" });
      await rows(page).click();
      await panel.getByRole("radio", { name: "Surrounding lines" }).click();
      for (const neighbor of ["#1", "#3"]) await panel.getByText(neighbor).waitFor();

      const message = await rows(page).getByRole("cell").last().boundingBox();
      const details = await panel.boundingBox();
      const isUncovered = message && details && message.x + message.width <= details.x;
      assert.ok(isUncovered && message.width > 300, JSON.stringify({ message, details }));
      const editor = await page.locator(".editor-field").boundingBox();
      assert.ok(editor && editor.width > 400, JSON.stringify(editor));
      await panel.getByRole("button", { name: "Close" }).click();

      await page.getByRole("button", { name: "Live tail" }).click();
      await page.getByText("Streaming").waitFor();
      const lines = ["status=200 #0", "status=502 #9"].map((line) => [msToNanos(Date.now()), line] as const);
      await sendLogs(mixedTenant(), { service_name: "live" }, lines);
      await rows(page).getByText("#9").waitFor();
      assert.doesNotMatch(await lineNumbers(page), /0/);
    },
    { viewport: { width: 1280, height: 800 } },
  ));

test("the command palette finds dashboards and searches logs", async () => {
  const dashboard = { uid: "orders", title: "Order pipeline", tags: ["billing"], panels: [] };
  await post(server, "/grafana/api/dashboards/db", "application/json", JSON.stringify({ dashboard }));

  await walk(`${server.url}/ui/sql`, async (page) => {
    for (const [text, command, result] of [
      ["card:amex", "Search logs", page.getByText("25 lines", { exact: true })],
      ["pipe billing", "Order pipeline", page.getByRole("heading", { name: "Order pipeline" })],
    ] as const) {
      await settle(page);
      await page.keyboard.press("Control+k");
      await page.getByRole("dialog").getByRole("textbox").fill(text);
      await page.getByRole("menuitem", { name: command }).and(page.locator("[data-focused]")).waitFor();
      await page.keyboard.press("Enter");
      await result.waitFor();
    }
  });
});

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
