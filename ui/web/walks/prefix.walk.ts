// Walk 12: deep links, reloads and alert links behind an nginx that strips a path prefix.

import assert from "node:assert/strict";
import { chownSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { closeBrowser, settle, walk } from "./support/browser";
import { reservePort } from "./support/ports";
import { ManagedProcess, poll, startServer, temporaryDirectory } from "./support/server";
import { post, sendLogs, sendSamples, sendSpans } from "./support/telemetry";

const TRACE_ID = "e".repeat(32);
const NOBODY = { uid: 65534, gid: 65534 };
const port = await reservePort();
const base = `http://127.0.0.1:${port}/tools/tricord`;

// This server stands in for Alertmanager, and records the alerts that it receives.
const notifications: { generatorURL: string; annotations: Record<string, string> }[] = [];
const alertmanager = createServer(async (request, response) => {
  notifications.push(...((await json(request)) as typeof notifications));
  response.end();
});
const alertmanagerPort = await reservePort();
alertmanager.listen(alertmanagerPort, "127.0.0.1").unref();
const server = await startServer(
  `--external-url=${base}`,
  `--alertmanager=http://127.0.0.1:${alertmanagerPort}`,
);

// nginx runs as a single unprivileged process. Any request outside the prefix gets 404, which fails the walk.
const directory = temporaryDirectory();
const temporaryPaths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
  (name) => `${name}_temp_path ${name};`,
);
writeFileSync(
  join(directory, "nginx.conf"),
  `daemon off; master_process off; pid nginx.pid; events {}
  http {
    access_log off; ${temporaryPaths.join(" ")}
    server {
      listen 127.0.0.1:${port};
      location / { return 404; }
      location /tools/tricord/ { proxy_pass ${server.url}/; proxy_set_header X-Forwarded-Host $http_host; }
    }
  }`,
);
const user = process.getuid?.() === 0 ? NOBODY : undefined;
if (user) chownSync(directory, user.uid, user.gid);
// Debian installs nginx in /usr/sbin, which is not on the PATH of ordinary users.
process.env.PATH += ":/usr/sbin";
const nginx = new ManagedProcess(
  "nginx",
  ["-p", directory, "-c", "nginx.conf", "-e", "stderr"],
  user,
).start();
after(async () => {
  await closeBrowser();
  await Promise.all([nginx.kill(), server.stop()]);
});
await nginx.waitFor("nginx", async () => (await fetch(`${base}/health/ready`)).ok);

const target = { url: base, headers: { "X-Scope-OrgID": "shop" } };
const startMs = Date.now() - 30_000;
await sendSamples(target, [`queue_length{service="mail"} 9 ${startMs}`]);
await sendLogs(target, { service_name: "mail" }, [
  [msToNanos(startMs), "level=error mailbox is full", { trace_id: TRACE_ID }],
]);
await sendSpans(target, [
  {
    service: "mail",
    name: "deliver",
    traceId: TRACE_ID,
    spanId: "1".repeat(16),
    startMs,
    durationMs: 5,
    error: "mailbox is full",
  },
]);
// The links must select the tenant, so the UI has to open another one by default.
await sendSamples(server, ["up 1"]);

async function assertShownAfterReload(page: Page, screen: string, text: string): Promise<void> {
  await settle(page);
  assert.ok(page.url().startsWith(`${base}/ui/${screen}`), page.url());
  await page.reload();
  await page.getByRole("main").getByText(text).first().waitFor();
  await settle(page);
}

test("the root, navigation and copied links stay below the prefix", () =>
  walk(`${base}?tenant=shop`, async (page) => {
    await assertShownAfterReload(page, "overview", "mail");
    await page.getByRole("link", { name: "Traces", exact: true }).click();
    await page.getByRole("table", { name: "Traces" }).getByRole("link").first().click();
    await assertShownAfterReload(page, "trace?", "deliver");
    await page.getByRole("button", { name: "Copy link", exact: true }).click();
    await poll("the link", async () =>
      (await page.evaluate(() => navigator.clipboard.readText())).startsWith(`${base}/ui/trace?`),
    );
    await page.goto(`${base}/ui/status`);
    await assertShownAfterReload(page, "status", "Everything is in sync");
  }));

test("the links of an alert open their screens", async () => {
  const rules = [{ alert: "QueueFull", expr: "queue_length > 5" }];
  await post(
    target,
    "/prometheus/config/v1/rules/walk",
    "application/yaml",
    JSON.stringify({ name: "mail", interval: "1s", rules }),
  );
  const { generatorURL, annotations } = await poll("the notification", () =>
    notifications.find((alert) => alert.annotations.trace_url && alert.annotations.logs_url),
  );
  await walk(generatorURL, async (page) => {
    await assertShownAfterReload(page, "metrics?", "1 series");
    await page.goto(String(annotations.trace_url));
    await assertShownAfterReload(page, "trace?", "deliver");
    await page.goto(String(annotations.logs_url));
    await assertShownAfterReload(page, "logs?", "mailbox is full");
  });
});
