// Walks through alerts, rules, the Related panel, and investigations that have no cause to name.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Page, Route } from "playwright-core";
import { parse } from "yaml";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { press, submit } from "./support/forms";
import { poll, startDemo, startServer } from "./support/server";
import { post, sendLogs, sendSamples } from "./support/telemetry";

const RULE_GROUP = `name: queues
interval: 1s
rules:
- {alert: QueueFull, expr: 'max by (service, queue) (queue_length) > 5', annotations: {owner: Billing}}
- {record: broken, expr: 'queue_length * on (service) queue_length'}
`;

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

test("alerts and failing rules are listed, and Related keeps the scroll position", () =>
  walk(
    `${server.url}/ui/alerts`,
    async (page) => {
      await page.getByText("No rules yet").waitFor();
      const series = Array.from({ length: 30 }, (_, queue) =>
        ["production", "staging"].map(
          (env) => `queue_length{service="mail",env="${env}",queue="${queue}"} 9`,
        ),
      );
      await sendSamples(server, series.flat());
      await post(server, "/prometheus/config/v1/rules/walk", "application/yaml", RULE_GROUP);
      await poll("the evaluation", async () => {
        const rules = await (await fetch(`${server.url}/api/v1/rules`)).text();
        return rules.includes('"firing"') && rules.includes("lastError");
      });
      await page.reload();

      const alerts = page.getByRole("table", { name: "Active alerts" });
      await alerts.locator("..").evaluate((scroller) => scroller.scrollTo(0, 280));
      await alerts
        .locator('[aria-rowindex="16"]')
        .getByRole("button", { name: /Related/ })
        .click();
      const related = page.getByRole("complementary", { name: "Related" });
      await related.getByRole("button", { name: "staging" }).click();
      await related.getByRole("link", { name: "30 series of mail" }).waitFor();
      await assertAccessible(page);
      await related.getByRole("button", { name: "Close" }).click();
      assert.equal(await alerts.locator("..").evaluate((scroller) => scroller.scrollTop), 280);

      await page.getByRole("searchbox").fill("queue=29");
      await page.getByRole("region", { name: "Active alerts" }).getByText("1 of 30").waitFor();
      await page.getByRole("searchbox").fill("");
      await page.getByRole("radio", { name: "Rule errors" }).click();
      await page.getByRole("cell", { name: "broken", exact: true }).click();
      await page.getByRole("complementary", { name: "Rule" }).getByRole("alert").waitFor();
    },
    { expectsFailedRequests: true },
  ));

test("auto-refresh waits for a request that outlasts its interval", () => {
  const held: Route[] = [];
  async function prepare(page: Page): Promise<void> {
    await page.clock.install();
    await page.route("**/api/v1/rules?*", (route) => void held.push(route));
  }

  async function steps(page: Page): Promise<void> {
    const first = await poll("the request", () => held[0]);
    await page.clock.fastForward(20_000);
    await page.clock.fastForward(20_000);
    await first.continue();
    await page.getByText("No rules yet").waitFor();

    await poll("the next refresh", async () => {
      await page.clock.fastForward(20_000);
      return held.length > 1;
    });
  }
  return walk(`${server.url}/ui/alerts?tenant=slow`, steps, { prepare });
});

test("an alert is created from a chart with a preview, and edited and deleted without changing its group", async () => {
  const target = { url: server.url, headers: { "X-Scope-OrgID": "editing" } };
  const groupUrl = `${server.url}/prometheus/config/v1/rules/ui/alerts`;
  const readGroup = async () => parse(await (await fetch(groupUrl, { headers: target.headers })).text());
  const other = { alert: "Other", expr: "a > 1 or b", keep_firing_for: "1h", labels: { on: "1" } };
  const group = { name: "alerts", interval: "30s", limit: 7, rules: [other] };
  await post(target, "/prometheus/config/v1/rules/ui", "application/yaml", JSON.stringify(group));

  // The value is high for 2 minutes, and later for 20 minutes.
  const startMs = Math.floor(Date.now() / 60_000 - 50) * 60_000;
  const isHigh = (minute: number): boolean => minute < 2 || (minute >= 10 && minute < 30);
  const samples = Array.from(
    { length: 40 },
    (_, minute) => `depth ${isHigh(minute) ? 9 : 1} ${startMs + minute * 60_000}`,
  );
  await sendSamples(target, samples);

  await walk(`${server.url}/ui/metrics?tenant=editing&q=depth`, async (page) => {
    await page.getByRole("button", { name: "New alert" }).click();
    await page.getByLabel("Threshold").fill("5");
    await page.getByText("Would have fired 1 time in").waitFor();
    await page.getByRole("table", { name: "Firing periods" }).getByText("15 min").waitFor();
    await page.getByLabel("For at least").fill("1m");
    await page.getByText("Would have fired 2 times in").waitFor();
    await page.getByLabel("Name", { exact: true }).fill("Deep: #1");
    await assertAccessible(page);
    await submit(page);

    await page.getByRole("table", { name: "Rules" }).getByText("Deep: #1").click();
    await page.getByRole("button", { name: "Edit", exact: true }).click();
    await page.getByLabel("Threshold").fill("10");
    await page.getByText("Would not have fired").waitFor();
    await submit(page);
    const edited = { alert: "Deep: #1", expr: "depth > 10", for: "1m", labels: { severity: "warning" } };
    const annotations = { description: 'The value is {{ $value | printf "%.6g" }} (threshold: > 10).' };
    assert.deepEqual(await readGroup(), { ...group, rules: [other, { ...edited, annotations }] });

    await page.getByRole("button", { name: "Delete" }).click();
    await submit(page);
    await page.getByText("No rules match").waitFor();
    assert.deepEqual(await readGroup(), group);
  });
});

test("a log search becomes a tenant's first alert, and deleting it removes its group", async () => {
  const target = { url: server.url, headers: { "X-Scope-OrgID": "searching" } };
  await sendLogs(target, { service_name: "mail" }, [[msToNanos(Date.now() - 1_800_000), "Timeout"]]);
  await walk(`${server.url}/ui/logs?tenant=searching&q=timeout`, async (page) => {
    await page.getByRole("button", { name: "New alert" }).click();
    await page.getByRole("row", { name: '5 min service_name="mail"' }).waitFor();
    await page.getByLabel("Name", { exact: true }).fill("Timeouts");
    await submit(page);

    await page.getByRole("table", { name: "Rules" }).getByText("Timeouts").click();
    assert.match(String(await page.getByRole("link", { name: "Open query" }).getAttribute("href")), /^logs/);
    await page.getByRole("button", { name: "Delete" }).click();
    await submit(page);
    await page.getByText("No rules yet").waitFor();
  });
});

test("the alert form charts its query, and names the recipients of each series", async () => {
  const target = { url: server.url, headers: { "X-Scope-OrgID": "routing" } };
  const workers = Array.from({ length: 21 }, (_, worker) => `busy{env="prod",worker="${worker}"} 1`);
  await sendSamples(target, ['lag{env="prod"} 7', 'lag{env="test"} 2', ...workers]);

  await walk(`${server.url}/ui/metrics?tenant=routing&q=lag`, async (page) => {
    const form = page.getByRole("dialog", { name: "New alert" });
    await press(page, "New alert");
    await form.getByText("Current values of 2 series: 2 to 7.").waitFor();
    await form.getByLabel("Threshold").fill("5");
    await form.locator(".chart-threshold").getByText("Threshold 5").waitFor();

    await press(form, "Add receiver");
    await submit(page, { Name: "team", "Webhook URL": `${server.url}/unused`, Only: 'env="prod"' });
    await form.getByText('team (slack) for env="prod"').waitFor();
    await form.getByText('Nobody for env="test"').waitFor();

    for (const [query, text] of [
      ['lag{env="prod"}', "This alert will notify team (slack)."],
      ["sum(lag)", "Nobody will be notified"],
      ["busy", "only the first 20 series were checked"],
      ["missing", "cannot be checked, because the query returned no series"],
    ] as const) {
      await form.getByLabel("Query (PromQL)").fill(query);
      await form.getByText(text).waitFor();
    }
  });
});

test("a resolved alert shows when it was active, also on a phone", async () => {
  const target = { url: server.url, headers: { "X-Scope-OrgID": "history" } };
  const onset = Math.floor(Date.now() / 60_000) * 60 - 1800;
  const samples = [0, 300, 600].map(
    (offset) => `ALERTS_FOR_STATE{alertname="Gone",service="mail"} ${onset} ${(onset + offset) * 1000}`,
  );
  await sendSamples(target, samples);
  const search = new URLSearchParams({ tenant: "history", alert: '{"alertname":"Gone","service":"mail"}' });
  await walk(
    `${server.url}/ui/investigate?${search}`,
    async (page) => {
      await page.getByText("Not firing").waitFor();
      await page.getByText("10 min", { exact: true }).waitFor();
      await settle(page);
      assert.ok(await page.getByRole("main").evaluate((main) => main.scrollWidth <= main.clientWidth));
    },
    { viewport: { width: 390, height: 800 } },
  );
});

test("the healthy scenario names no cause", async (context) => {
  const demo = await startDemo("--scenario", "healthy");
  context.after(demo.stop);
  await walk(`${demo.url}/ui/overview`, async (page) => {
    await page.getByText("found no problems").waitFor();
    await page.goto(`${demo.url}/ui/investigate`);
    const causes = page.getByRole("region", { name: "Likely causes" });
    const checked = causes.getByRole("list", { name: "What was checked" }).getByText(/spans of \d+ service/i);
    await poll("the analysis of all services", () => checked.isVisible());
    await causes.getByText("No cause found").waitFor();

    await page.getByRole("table", { name: "Services" }).getByRole("link", { name: "frontend" }).click();
    await page.getByRole("heading", { name: "frontend", level: 1 }).waitFor();
    await poll("the analysis of one service", () => checked.isVisible());
  });
});
