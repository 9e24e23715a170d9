// Walk 6: completion and syntax errors in each query language. Also the command palette and the list of shortcuts.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { poll, startServer } from "./support/server";
import { sendLogs, sendSamples, sendSpans } from "./support/telemetry";

const TRACE_ID = "5b8efff798038103d269b633813fc60c";
const LANGUAGES = [
  {
    screen: "metrics",
    steps: [
      ["seasonal_me", "seasonal_median"],
      ["(orders_t", "orders_total"],
      ['{region="', "north"],
    ],
    completed: 'seasonal_median(orders_total{region="north"})',
    invalid: 'orders_total{region="é😀"} oops + 1',
    valid: "seasonal_median(orders_total[1h], 1d, 7)",
  },
  {
    screen: "logs",
    steps: [
      ["{service_n", "service_name"],
      ["=", "checkout"],
      ["} | logf", "logfmt"],
      [" | card", "card_type"],
      ['="a', "amex"],
    ],
    completed: '{service_name="checkout"} | logfmt | card_type="amex"',
    invalid: '{service_name="é😀" oops} |= "a"',
    valid: '{service_name="checkout"} |= "declined"',
  },
  {
    screen: "traces",
    steps: [
      ["{order", "span.order.id"],
      [" = ", "A-17"],
      ["} | count_o", "count_over_time"],
    ],
    completed: '{span.order.id = "A-17"} | count_over_time()',
    invalid: '{ name = "é😀" && oops = 1 }',
    valid: '{ span:startTime > 0 || some(event, event:name = "exception") }',
  },
] as const;

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

// Only this tenant has data, so suggestions appear only if their requests name it.
const tenant = { url: server.url, headers: { "X-Scope-OrgID": "shop" } };
const startMs = Date.now() - 10_000;
await sendSamples(tenant, [`orders_total{region="north"} 7 ${startMs}`]);
await sendLogs(tenant, { service_name: "checkout" }, [[msToNanos(startMs), "msg=declined card_type=amex"]]);
await sendSpans(tenant, [
  {
    service: "checkout",
    name: "POST /pay",
    traceId: TRACE_ID,
    spanId: "00f067aa0ba902b7",
    startMs,
    durationMs: 5,
    attributes: { "order.id": "A-17" },
  },
]);

async function focusEditor(page: Page): Promise<Locator> {
  await settle(page);
  await page.keyboard.press("/");
  await page.keyboard.press("Control+a");
  await page.keyboard.press("Delete");
  return page.getByRole("textbox").and(page.locator(":focus"));
}

async function runQuery(page: Page, expected: string): Promise<void> {
  await page.keyboard.press("Enter");
  assert.equal(new URL(page.url()).searchParams.get("q"), expected);
}

/** Types `text`, and accepts the first suggestion once it is `label`. */
async function complete(page: Page, text: string, label: string): Promise<void> {
  await page.keyboard.type(text);
  const first = page.getByRole("listbox", { name: "Completions" }).getByRole("option").first();
  await first.filter({ hasText: label }).waitFor();
  // The list ignores keys while it is being updated.
  await poll(`${label} to be selected`, async () => {
    await page.keyboard.press("ArrowDown");
    return (await first.getAttribute("aria-selected")) === "true";
  });
  await page.keyboard.press("Enter");
}

for (const { screen, steps, completed, invalid, valid } of LANGUAGES) {
  const job = screen === "metrics" ? "job: write PromQL: " : "";
  test(`${job}the editor of the ${screen} screen completes names and locates errors`, () =>
    walk(`${server.url}/ui/${screen}?tenant=shop`, async (page) => {
      const editor = await focusEditor(page);
      for (const [text, label] of steps) await complete(page, text, label);
      assert.equal(await editor.innerText(), completed);

      await editor.fill(invalid);
      assert.equal(await editor.locator(".syntax-error", { hasText: "oops" }).innerText(), "oops");
      await page.getByText(/unexpected|unknown field/).waitFor();

      const validation = page.waitForResponse((response) => response.url().includes("format_query"));
      await editor.fill(valid);
      assert.ok((await validation).ok());
      await runQuery(page, valid);
      assert.equal(await editor.getAttribute("aria-invalid"), "false");
    }));
}

test("the editor adds lines, follows the URL and releases the focus", () =>
  walk(`${server.url}/ui/metrics?tenant=shop&q=up`, async (page) => {
    const editor = await focusEditor(page);
    await page.keyboard.type("1 +");
    await page.keyboard.press("Shift+Enter");
    await page.keyboard.type("orders");
    await page.getByRole("option", { name: "orders_total" }).waitFor();
    await assertAccessible(page);
    await page.keyboard.press("Escape");
    await runQuery(page, "1 +\norders");
    await page.goBack();
    await editor.filter({ hasText: /^up$/ }).waitFor();
    await page.keyboard.press("Tab");
    await page.getByRole("button", { name: "Run" }).and(page.locator(":focus")).waitFor();
    await page.keyboard.press("/");
    await editor.waitFor();
    await page.keyboard.press("Escape");
    assert.equal(await editor.count(), 0);
  }));

test("Tab and Enter complete a name with the first suggestion, and Enter then runs the query", () =>
  walk(`${server.url}/ui/metrics?tenant=shop`, async (page) => {
    const editor = await focusEditor(page);
    for (const key of ["Tab", "Enter"]) {
      await page.keyboard.press("ControlOrMeta+a");
      await page.keyboard.type("orders_t");
      await page.getByRole("option", { name: "orders_total" }).waitFor();
      await page.keyboard.press(key);
      assert.equal(await editor.innerText(), "orders_total");
    }
    await runQuery(page, "orders_total");
  }));

test("the palette opens screens, services, metrics, IDs and queries", () =>
  walk(`${server.url}/ui/alerts?tenant=shop`, async (page) => {
    const cases = [
      ["map", "Service map", "map", "tenant", "shop"],
      ["check", "checkout", "service", "name", "checkout"],
      ["orders tot", "orders_total", "metrics", "q", "orders_total"],
      [TRACE_ID, "Open trace", "trace", "id", TRACE_ID],
      ["{ status = error }", "Run as TraceQL", "traces", "q", "{ status = error }"],
      ["order.id=A-17", "Find related data", "traces", "related", "id=order.id%3DA-17"],
    ] as const;
    await page.getByRole("button", { name: "Search or jump to" }).click();
    await page.getByRole("menuitem", { name: "checkout" }).waitFor();
    await assertAccessible(page);
    await page.keyboard.press("Escape");
    for (const [text, command, screen, parameter, value] of cases) {
      await page.keyboard.press("Control+k");
      await page.getByRole("dialog").getByRole("textbox").fill(text);
      await page.getByRole("menuitem", { name: command }).and(page.locator("[data-focused]")).waitFor();
      await page.keyboard.press("Enter");
      await page.waitForURL(
        (url) => url.pathname === `/ui/${screen}` && url.searchParams.get(parameter) === value,
      );
    }
    await page.keyboard.press("?");
    await page.getByRole("dialog", { name: "Keyboard shortcuts" }).getByText("Focus the editor").waitFor();
  }));

test("the navigation labels and groups the screens, remembers being collapsed, and fits a phone", () =>
  walk(`${server.url}/ui/metrics`, async (page) => {
    const navigation = page.getByRole("navigation", { name: "Screens" });
    const logs = navigation.getByRole("group", { name: "Explore" }).getByText("Logs");
    await logs.click();
    await page.waitForURL("**/ui/logs");

    await navigation.getByRole("button", { name: "Hide the navigation labels" }).click();
    await page.reload();
    await navigation.getByRole("link", { name: "Logs" }).waitFor();
    assert.ok(await logs.isHidden());

    await page.setViewportSize({ width: 390, height: 800 });
    await navigation.getByText("Status").click();
    await page.waitForURL("**/ui/status");
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
  }));
