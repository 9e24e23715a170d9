// Walks through a page, silences, overrides, test notifications and the history, with a webhook receiver on loopback.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { assertAccessible, closeBrowser, walk } from "./support/browser";
import { press, submit } from "./support/forms";
import { poll, startServer, temporaryDirectory } from "./support/server";
import { post, sendSamples } from "./support/telemetry";

const SUMMARY = "<img src=x onerror=alert(1)> is full";
const RULE_GROUP = "{name: queues, interval: 1s, rules: [{alert: QueueFull, expr: queue_length > 5}]}";

/** The paths that have received a notification. */
const notified: string[] = [];
const webhook = createServer((request, response) => {
  notified.push(request.url ?? "");
  request.resume();
  response.writeHead(request.url === "/broken" ? 400 : 200).end();
}).listen(0, "127.0.0.1");
await once(webhook, "listening");

function writeConfig(contents: unknown): string {
  const path = join(temporaryDirectory(), "config.yaml");
  writeFileSync(path, JSON.stringify(contents));
  return path;
}

function receiver(name: string, ...paths: string[]): unknown {
  const { port } = webhook.address() as AddressInfo;
  return { name, webhook_configs: paths.map((path) => ({ url: `http://127.0.0.1:${port}${path}` })) };
}

const configFlags = [
  `--alertmanager-config=${writeConfig({
    route: { receiver: "team-pager", group_by: ["alertname"], group_wait: "0s" },
    receivers: [
      receiver("team-pager"),
      receiver("first-phone", "/first"),
      receiver("second-phone", "/second", "/broken"),
    ],
  })}`,
  `--on-call-config=${writeConfig({
    people: {
      "first-responder": { receivers: ["first-phone"] },
      substitute: { receivers: ["second-phone"] },
    },
    schedules: {
      primary: {
        time_zone: "Europe/Berlin",
        start: "2020-01-06 09:00",
        rotation: "1w",
        people: ["first-responder"],
      },
    },
    escalation_chains: {
      default: {
        receivers: ["team-pager"],
        steps: [{ schedules: ["primary"], wait: "1h" }],
        fallback_receiver: "second-phone",
      },
    },
  })}`,
];
const reader = {
  sha256: [createHash("sha256").update("reader").digest("hex")],
  tenants: ["*"],
  rights: ["read"],
};
const [server, securedServer] = await Promise.all([
  startServer(...configFlags),
  startServer(...configFlags, `--access=${writeConfig({ tokens: { reader } })}`),
]);
after(async () => {
  await closeBrowser();
  await Promise.all([server.stop(), securedServer.stop()]);
  webhook.close();
});

function openTab(page: Page, name: string): Promise<void> {
  return page.getByRole("radio", { name }).click();
}

/** Refreshes until `locator` appears, because pages and the history follow a change asynchronously. */
async function refreshUntil(page: Page, locator: Locator): Promise<void> {
  await poll(String(locator), async () => {
    await press(page, "Refresh");
    return locator
      .first()
      .waitFor({ timeout: 500 })
      .then(() => true);
  });
}

async function handlePage(page: Page): Promise<void> {
  await refreshUntil(page, page.getByText(/Escalates in .* Notified first-responder/));
  await page.getByRole("link", { name: `DiskFull: ${SUMMARY}` }).press("Enter");
  const details = page.getByRole("complementary", { name: "Page" });
  await details.getByText("javascript:alert(2)").waitFor();
  assert.equal(await page.locator('a[href^="javascript:"], img').count(), 0);
  await press(details, "Acknowledge");
  await submit(page, { "Your name": "team-lead" });
  await details.getByText("Acknowledged by team-lead").waitFor();
  await press(details, "Unacknowledge");
  await submit(page);
  await details.getByRole("button", { name: "Acknowledge", exact: true }).press("Enter");
  await details.getByText("Acknowledged by team-lead").waitFor();
  await press(details, "More actions");
  await page.getByRole("menuitem", { name: "Give feedback" }).click();
  await page.getByRole("radio", { name: "Not actionable" }).check();
  await submit(page);
  await refreshUntil(page, details.getByText("Not actionable · by team-lead"));
  await assertAccessible(page);
  await press(details, "Close");
}

async function manageSilence(page: Page): Promise<void> {
  const filter = encodeURIComponent('{alertname="DiskFull", mount=~"/var.*"}');
  await page.goto(`${server.url}/alertmanager/#/silences/new?filter=${filter}`);
  await page.getByText("Matches 1 firing alert").waitFor();
  await page.getByLabel("Value 2").fill("(");
  await page.getByText(/^Invalid matcher/).waitFor();
  await assertAccessible(page);
  await submit(page, { "Value 2": "/var/.+", Duration: "150m", Comment: "Replacing the disk" });
  await press(page, "Extend");
  await submit(page, { "Extend by": "3h" });
  await page.getByText("(in 5 h) · Created by team-lead").waitFor();
  await openTab(page, "Alert groups");
  await page.getByRole("link", { name: "Silenced" }).click();
  await press(page, "Expire");
  await submit(page);
  await page.getByRole("button", { name: "Recreate" }).waitFor();
}

async function manageOverride(page: Page): Promise<void> {
  await openTab(page, "Schedules");
  await page.getByText("first-responder is on call").waitFor();
  await press(page, "Add override");
  await page.getByRole("button", { name: "Time zone of the start and end" }).click();
  await page.getByRole("option", { name: "Europe/Berlin" }).click();
  const year = new Date().getUTCFullYear() + 1;
  await submit(page, { "End (Europe/Berlin)": `${year}-01-05T09:00` });
  await page.getByText("substitute is on call").waitFor();
  await page.getByText(`5 Jan ${year} 08:00 · Added by team-lead`).waitFor();
  await press(page, "Delete");
  await submit(page);
  await page.getByText("first-responder is on call").waitFor();
}

async function sendTest(page: Page): Promise<void> {
  await openTab(page, "Receivers");
  await press(page, "Send test to substitute");
  await submit(page);
  const results = page.getByRole("dialog", { name: "Test results" }).getByRole("listitem");
  await results.filter({ hasText: /Delivered.*webhook\[0\]/ }).waitFor();
  await results.filter({ hasText: /Failed.*webhook\[1\].*400/ }).waitFor();
  assert.deepEqual([...new Set(notified)].sort(), ["/broken", "/first", "/second"]);
  await page.keyboard.press("Escape");
}

async function reviewRule(page: Page): Promise<void> {
  await page.getByRole("link", { name: "Alerts", exact: true }).click();
  await refreshUntil(page, page.getByRole("button", { name: "Give feedback on QueueFull" }));
  await press(page, "Give feedback on QueueFull");
  await page.getByRole("radio", { name: "False alert" }).check();
  await submit(page);
  await press(page, "Silence QueueFull");
  await page.getByText("Matches 1 firing alert").waitFor();
  await press(page, "Cancel");
  await page.getByRole("link", { name: "On-call" }).click();
  await openTab(page, "Noisy rules");
  const rule = page.getByRole("listitem").filter({ hasText: /QueueFull.*False alert: 1/ });
  await refreshUntil(page, rule);
  await rule.getByRole("link", { name: "History" }).click();
  await page.getByRole("row", { name: "False alert · by team-lead" }).waitFor();
  assert.equal(await page.getByRole("row", { name: "DiskFull" }).count(), 0);
}

async function findSilencedAlert(page: Page): Promise<void> {
  await page.getByRole("link", { name: "Alerts", exact: true }).click();
  const row = page.getByRole("table", { name: "Active alerts" }).getByRole("row", { name: "QueueFull" });
  await row.getByText("Firing").waitFor();
  await press(page, "Silence QueueFull");
  await submit(page, { Comment: "Draining the queue" });
  await refreshUntil(page, row.getByText("Silenced"));

  await row.getByRole("link").click();
  await page.getByRole("heading", { name: "QueueFull", level: 1 }).waitFor();
  await page.getByText("Silenced", { exact: true }).waitFor();
  await page.getByRole("link", { name: "Overview" }).click();
  await page.getByRole("region", { name: "Firing alerts" }).getByText("Silenced").waitFor();
}

test("a responder handles a page, a silence, an override and a noisy rule on a phone", async () => {
  const alert = {
    labels: { alertname: "DiskFull", mount: "/var/lib" },
    annotations: { summary: SUMMARY, runbook_url: "javascript:alert(2)" },
  };
  await post(server, "/alertmanager/api/v2/alerts", "application/json", JSON.stringify([alert]));
  await walk(
    `${server.url}/ui/on-call`,
    async (page) => {
      await handlePage(page);
      assert.ok(await page.getByRole("main").evaluate((main) => main.scrollWidth <= main.clientWidth));
      await manageSilence(page);
      await sendSamples(server, ["queue_length 9"]);
      await post(server, "/prometheus/config/v1/rules/walk", "application/yaml", RULE_GROUP);
      await manageOverride(page);
      await sendTest(page);
      await reviewRule(page);
      await findSilencedAlert(page);
    },
    { viewport: { width: 390, height: 800 }, colorScheme: "dark", expectsFailedRequests: true },
  );
});

test("a reader chooses a tenant, and sees why actions are unavailable", () =>
  walk(
    `${securedServer.url}/ui/on-call?tenant=default|shop#/silences`,
    async (page) => {
      await page.getByRole("link", { name: "shop" }).click();
      await page.getByText("--alertmanager-config shop@alertmanager.yaml").waitFor();
      await page.goBack();
      await page.getByRole("link", { name: "default" }).click();
      await page.getByText("You have read-only access").waitFor();
      assert.ok(await page.getByRole("button", { name: "New silence" }).isDisabled());
    },
    { extraHTTPHeaders: { Authorization: "Bearer reader" } },
  ));
