// Walk 11: HTML, quotes, backslashes, prototype keys and `javascript:` URLs in telemetry stay text, and filter correctly.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { quote } from "../src/lib/escape";
import { msToNanos } from "../src/lib/time";
import { closeBrowser, settle, walk } from "./support/browser";
import { poll, startServer } from "./support/server";
import { post, sendLogs, sendSamples, sendSpans } from "./support/telemetry";

const MARKUP = `<img src=x onerror=alert(1)>"'\`\\d|(`;
const SCRIPT_URL = "javascript:alert(1)";
const SERVICES = [MARKUP, "__proto__", "constructor"];
const FIELDS = Object.fromEntries([
  ["__proto__", "inherited"],
  ["constructor", "built"],
  ["note", MARKUP],
  ["link", SCRIPT_URL],
]);
const [TRACE_ID, OTHER_TRACE_ID] = ["a".repeat(32), "b".repeat(32)];
const ALERT_LABELS = { alertname: "Unusual", ...FIELDS, service: MARKUP };

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

const startMs = Date.now() - 60_000;
const labels = Object.entries({ ...FIELDS, service: MARKUP }).map(
  ([name, value]) => `${name}=${quote(value)}`,
);
await sendSamples(server, [`orders{${labels}} 1 ${startMs}`, `orders{note="plain"} 0 ${startMs}`]);
await sendSpans(server, [
  ...SERVICES.map((service, index) => ({
    service,
    name: service,
    traceId: TRACE_ID,
    spanId: String(index + 1).repeat(16),
    parentSpanId: index > 0 ? String(index).repeat(16) : undefined,
    startMs: startMs + index,
    durationMs: 10 - 2 * index,
    error: MARKUP,
    attributes: FIELDS,
  })),
  {
    service: "plain",
    name: "plain",
    traceId: OTHER_TRACE_ID,
    spanId: "f".repeat(16),
    startMs,
    durationMs: 1,
    attributes: { note: "plain" },
  },
]);
const line = JSON.stringify({ ...FIELDS, msg: MARKUP, level: "constructor" });
await sendLogs(server, { service_name: MARKUP }, [[msToNanos(startMs), line, { trace_id: TRACE_ID }]]);
await sendLogs(server, { service_name: "__proto__" }, [
  [msToNanos(startMs), '{"msg":"other","note":"plain"}'],
]);
await sendLogs(server, { service_name: "syslog", host: MARKUP }, [
  [msToNanos(startMs - 2 * 3_600_000), "on a host"],
]);
const annotations = {
  summary: MARKUP,
  owner: MARKUP,
  runbook_url: SCRIPT_URL,
  trace_url: SCRIPT_URL,
  logs_url: SCRIPT_URL,
};
const group = {
  name: MARKUP,
  interval: "1s",
  rules: [{ alert: "Unusual", expr: "orders > 0", annotations }],
};
await post(server, "/prometheus/config/v1/rules/walk", "application/yaml", JSON.stringify(group));
await poll("the alert", async () =>
  (await (await fetch(`${server.url}/api/v1/alerts`)).text()).includes('"firing"'),
);

function screenUrl(screen: string, params: Record<string, string> = {}): string {
  return `${server.url}/ui/${screen}?${new URLSearchParams(params)}`;
}

/** Checks that the page shows `text` literally, has no error, and has made no element or link from telemetry. */
async function assertInert(page: Page, text: string): Promise<void> {
  await page.locator("#workspace").getByText(text).filter({ visible: true }).first().waitFor();
  await settle(page);
  // CodeMirror puts an empty image next to the placeholder of an editor.
  const injected = page.locator('img:not(.cm-widgetBuffer), [onerror], [href^="javascript:" i]');
  assert.equal(await injected.count(), 0);
  assert.equal(await page.getByRole("button", { name: "Retry" }).count(), 0);
  assert.doesNotMatch(await page.locator("body").innerText(), /\[object Object]|native code|undefined/);
}

async function waitForOnlyRow(page: Page, table: string): Promise<Locator> {
  await settle(page);
  const rows = page.getByRole("table", { name: table }).locator("tbody tr");
  await poll(`one row in ${table}`, async () => (await rows.count()) === 1);
  return rows;
}

const VIEWS: readonly [screen: string, params: Record<string, string>, text: string][] = [
  ["overview", {}, MARKUP],
  ["services", {}, MARKUP],
  ["service", { name: MARKUP }, MARKUP],
  ["service", { name: "__proto__" }, "__proto__"],
  ["entities", { from: "now-3h" }, MARKUP],
  ["entity", { kind: "host", name: MARKUP, from: "now-3h" }, "on a host"],
  ["map", {}, "__proto__"],
  ["metrics", { q: "orders", chart: "table" }, MARKUP],
  ["logs", { view: "patterns", expand: "note" }, MARKUP],
  ["traces", { compare: "errors" }, MARKUP],
  ["alerts", {}, MARKUP],
  ["investigate", { alert: JSON.stringify(ALERT_LABELS) }, SCRIPT_URL],
  ["investigate", { service: "constructor" }, "constructor"],
  ["investigate", {}, MARKUP],
  ["sql", { q: "SELECT line, service_name, labels, metadata FROM logs" }, MARKUP],
  ["status", { tab: "cardinality", metric: "orders", label: "note" }, MARKUP],
];

test("every screen shows telemetry as text", () =>
  walk(screenUrl("alerts"), async (page) => {
    await page.getByRole("button", { name: /Related/ }).click();
    await page.getByRole("complementary", { name: "Related" }).getByText(MARKUP).first().waitFor();
    await assertInert(page, MARKUP);
    for (const [screen, params, text] of VIEWS) {
      await page.goto(screenUrl(screen, params));
      await assertInert(page, text);
    }
  }));

test("log filters match special characters literally", () =>
  walk(screenUrl("logs"), async (page) => {
    for (const [button, expected] of [
      ["Include service_name", MARKUP],
      ["Include note", MARKUP],
      ["Include __proto__", MARKUP],
      ["Exclude note", "other"],
    ] as const) {
      await page.goto(screenUrl("logs"));
      await page.getByRole("table", { name: "Log lines" }).getByText(MARKUP).last().click();
      await assertInert(page, SCRIPT_URL);
      await page.getByRole("complementary").getByRole("button", { name: button }).click();
      assert.ok((await (await waitForOnlyRow(page, "Log lines")).innerText()).includes(expected), button);
    }
  }));

test("span filters match special characters literally", () =>
  walk(screenUrl("trace", { id: TRACE_ID, span: "1".repeat(16) }), async (page) => {
    await assertInert(page, SCRIPT_URL);
    for (const attribute of ["note", "__proto__", "service.name"]) {
      await page.getByRole("button", { name: `Include ${attribute}` }).click();
      const row = await waitForOnlyRow(page, "Traces");
      assert.match(String(await row.getByRole("link").first().getAttribute("href")), RegExp(TRACE_ID));
      await assertInert(page, MARKUP);
      await page.goBack();
    }
  }));
