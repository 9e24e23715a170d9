// Walks from an empty server to a scraped host, a notification in Slack, a silence and a second user.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { assertAccessible, closeBrowser, walk } from "./support/browser";
import { submit } from "./support/forms";
import { poll, startServer } from "./support/server";

const PASSWORD = "a long password";
const AUDITED = { checksAccessibility: true };
const messages: string[] = [];

/** Stands in for both an exporter and Slack. */
const mock = createServer(async (request, response) => {
  if (request.method === "POST") messages.push(await text(request));
  response.writeHead(200, { "Content-Type": "text/plain; version=0.0.4" });
  response.end(request.method === "POST" ? "ok" : "node_load1 7.5\n");
}).listen(0, "127.0.0.1");
await once(mock, "listening");
const address = `127.0.0.1:${(mock.address() as AddressInfo).port}`;

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
  mock.close();
});

test("job: monitor a host, starting with its scrape job", () =>
  walk(`${server.url}/ui/overview`, async (page) => {
    await page.getByRole("link", { name: "Scrape a host or exporter" }).click();
    await page.getByRole("button", { name: "Add scrape job" }).click();
    await submit(page, { Name: "node", Targets: address, "Instance name": "web-1" }, AUDITED);

    const targets = page.getByRole("table", { name: "Targets" });
    await targets.getByText("instance=web-1").waitFor();
    await targets.getByText("Up", { exact: true }).waitFor();
    await assertAccessible(page);
  }));

test("job: send a new alert to Slack", () =>
  walk(
    `${server.url}/ui/metrics?q=node_load1`,
    async (page) => {
      await page.getByRole("button", { name: "New alert" }).click();
      await page.getByText("Nobody will be notified").waitFor();
      await page.getByRole("button", { name: "Add receiver" }).click();
      await submit(page, { Name: "team", "Webhook URL": `http://${address}/hidden` }, AUDITED);
      await page.getByText("This alert will notify team (slack).").waitFor();
      await page.getByLabel("For at least").fill("");
      await page.getByLabel("Threshold").fill("5");
      await page.getByText("Would have fired 1 time").waitFor();
      await submit(page, { Name: "HighLoad" }, AUDITED);
      await page.waitForURL(/alerts/);

      await page.goto(`${server.url}/ui/on-call?tab=receivers`);
      await page.getByText("Gets all alerts and critical incidents, repeated every 4h").waitFor();
      await page.getByRole("button", { name: "Send test to team" }).click();
      await submit(page, { "Your name": "on-call" }, { ...AUDITED, staysOpen: true });
      await page.getByText("Delivered").waitFor();
      await page.keyboard.press("Escape");

      const download = page.waitForEvent("download");
      await page.getByRole("button", { name: /^Export as/ }).click();
      const exported = readFileSync(await (await download).path(), "utf8");
      assert.ok(exported.includes("api_url_file") && !exported.includes("hidden"), exported);

      const message = await poll("the notification", () =>
        messages.find((body) => body.includes("HighLoad")),
      );
      assert.match(JSON.parse(message).attachments[0].text, /The value is 7\.5 \(threshold: &gt; 5\)/);
    },
    { expectsFailedRequests: true },
  ));

test("job: silence an alert", () =>
  walk(`${server.url}/ui/alerts`, async (page) => {
    await page.getByRole("button", { name: "Silence HighLoad" }).click();
    await submit(page, { "Your name": "on-call", Comment: "Running a load test" }, AUDITED);
    await page.getByRole("table", { name: "Active alerts" }).getByText("Silenced").waitFor();
  }));

test("job: add a teammate", async () => {
  const link = await walk(`${server.url}/ui/overview`, async (page) => {
    await page.getByRole("button", { name: "Settings" }).click();
    await page.getByRole("link", { name: "Manage the team" }).click();
    await page.getByRole("button", { name: "Turn sign-in on" }).click();
    await submit(page, { "User name": "owner", Password: PASSWORD }, AUDITED);

    await page.getByRole("button", { name: "Invite teammate" }).click();
    await page.getByRole("button", { name: /Role/ }).last().click();
    await page.getByRole("option", { name: /Viewer/ }).click();
    await submit(page, { "User name": "guest" }, { ...AUDITED, staysOpen: true });
    return page.getByText("#invitation=").innerText();
  });

  await walk(link, async (page) => {
    await page.getByLabel(/^Password/).fill(PASSWORD);
    await assertAccessible(page);
    await page.getByRole("button", { name: "Set password and sign in" }).click();
    await page.getByRole("button", { name: "Settings" }).click();
    await page.getByText("Permissions: read", { exact: true }).waitFor();
  });

  const expectsFailedRequests = true;
  await walk(link, (page) => page.getByText("was already used").waitFor(), { expectsFailedRequests });
});

test("the end of a session keeps an unsaved form", () =>
  walk(
    `${server.url}/ui/status?tab=team`,
    async (page) => {
      await page.getByLabel("User name").fill("owner");
      await page.getByLabel("Password", { exact: true }).last().fill(PASSWORD);
      await page.getByRole("button", { name: "Sign in" }).click();
      await page.getByRole("button", { name: "Invite teammate" }).click();

      await page.context().clearCookies();
      await page.getByLabel(/^User name/).fill("second-guest");
      await page.getByRole("button", { name: "Create link" }).click();
      await page.getByText("Your session has ended").waitFor();
      await page.getByRole("button", { name: "Keep editing" }).click();
      assert.equal(await page.getByLabel(/^User name/).inputValue(), "second-guest");
    },
    { expectsFailedRequests: true },
  ));
