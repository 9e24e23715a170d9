// The overview of a tenant that is empty, has only old data, has no spans, or has stopped sending.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, test } from "node:test";
import { promisify } from "node:util";
import type { Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { sendProfile } from "./support/profiles";
import { poll, startServer } from "./support/server";
import { sendLogs, sendSamples } from "./support/telemetry";

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

test("job: first run", () =>
  walk(`${server.url}/ui/overview?tenant=new`, async (page) => {
    await page.getByRole("region", { name: "Metrics" }).getByText("Waiting for data").waitFor();
    await assertAccessible(page);
    await page.getByRole("button", { name: "Copy", exact: true }).click();
    const command = await poll("the command", () => page.evaluate(() => navigator.clipboard.readText()));
    assert.equal(command, await page.getByText(/^curl '/).innerText());
    await promisify(execFile)("sh", ["-c", command]);

    await page.getByRole("link", { name: "Chart temperature_celsius" }).click();
    await page.getByRole("row", { name: /kitchen.*21\.5/ }).waitFor();
  }));

test("a tenant with only old data is led to its jobs and log streams", async () => {
  const target = { url: server.url, headers: { "X-Scope-OrgID": "old" } };
  const timeMs = Date.now() - 2 * 86_400_000;
  await sendSamples(target, [`queue_length{job="billing",instance="worker-1"} 3 ${timeMs}`]);
  await sendLogs(target, { service_name: "mailer" }, [[msToNanos(timeMs), "sent the invoice"]]);
  await walk(`${server.url}/ui/overview?tenant=old`, async (page) => {
    await page.getByRole("button", { name: "Show the latest data" }).click();
    await page.getByRole("table", { name: "Jobs" }).getByRole("link", { name: "billing" }).waitFor();
    await page.getByRole("table", { name: "Log streams" }).getByRole("link", { name: "mailer" }).click();
    await page.getByText("sent the invoice").waitFor();

    await page.goBack();
    await page.getByRole("link", { name: "Send data to Tricord" }).click();
    await page.getByRole("link", { name: "Read mailer" }).waitFor();
  });
});

test("a tenant with only old profiles is not empty", async () => {
  const target = { url: server.url, headers: { "X-Scope-OrgID": "profiled" } };
  await sendProfile(target, { service_name: "cart" }, Date.now() - 2 * 86_400_000, [[["main"], 30]]);
  await walk(`${server.url}/ui/overview?tenant=profiled`, async (page) => {
    await page.getByRole("button", { name: "Show the latest data" }).click();
    await page.getByRole("link", { name: "Send data to Tricord" }).click();
    await page.getByText("Pyroscope SDK", { exact: true }).click();
    await page.getByText('tenant_id="profiled"').waitFor();
    await page.getByRole("link", { name: "View cart" }).click();
    await page.getByRole("row", { name: /main/ }).waitFor();
  });
});

/** Sends two scrapes per minute of two hosts, from an hour ago until `silenceMs` ago. */
function sendNodeMetrics(tenant: string, silenceMs: number): Promise<void> {
  const lines: string[] = [];
  for (let ageMs = 3_600_000; ageMs >= silenceMs; ageMs -= 30_000) {
    for (const host of ["web-1", "web-2"]) {
      const labels = `{job="node",instance="${host}:9100",mountpoint="/"}`;
      const timeMs = Date.now() - ageMs;
      lines.push(`node_filesystem_size_bytes${labels} 1000 ${timeMs}`);
      lines.push(`node_filesystem_avail_bytes${labels} 600 ${timeMs}`);
    }
  }
  return sendSamples({ url: server.url, headers: { "X-Scope-OrgID": tenant } }, lines);
}

test("a tenant with only node_exporter sees the figures of its hosts", async () => {
  await sendNodeMetrics("hosts", 0);
  await walk(`${server.url}/ui/overview?tenant=hosts`, async (page) => {
    const hosts = page.getByRole("table", { name: "Hosts and workloads" });
    await hosts.getByRole("row", { name: /OK.*web-1.*Disk utilization 40%/ }).waitFor();
    await page.getByText("found no problems").waitFor();
    assert.equal(await page.getByRole("region", { name: "Business endpoints" }).count(), 0);
    await assertAccessible(page);
  });
});

test("a host that has always been saturated is not OK, and an address gets its node name", async () => {
  const host = 'job="node",instance="127.0.0.1:9100"';
  const times = Array.from({ length: 40 }, (_, index) => Date.now() - (39 - index) * 30_000);
  const lines = times.flatMap((timeMs, index) => [
    `node_cpu_seconds_total{${host},cpu="0",mode="idle"} 5 ${timeMs}`,
    `node_cpu_seconds_total{${host},cpu="0",mode="user"} ${30 * index} ${timeMs}`,
    `node_uname_info{${host},nodename="build-1"} 1 ${timeMs}`,
  ]);
  await sendSamples({ url: server.url, headers: { "X-Scope-OrgID": "saturated" } }, lines);

  await walk(`${server.url}/ui/overview?tenant=saturated`, async (page) => {
    const row = page.getByRole("row", { name: /build-1 \(127\.0\.0\.1\)/ });
    await settle(page);
    await row.locator(".tone-warning").getByText("High usage").waitFor();
    await page.goto(`${server.url}/ui/entities?tenant=saturated`);
    await row.getByRole("link").click();
    await page
      .getByRole("list", { name: "Findings" })
      .getByText("High usage: the CPU utilization is 100%")
      .waitFor();
  });
});

test("a service with only logs is not OK", async () => {
  const target = { url: server.url, headers: { "X-Scope-OrgID": "logged" } };
  const times = Array.from({ length: 120 }, (_, index) => Date.now() - (119 - index) * 30_000);
  await sendLogs(
    target,
    { service_name: "mailer" },
    times.map((timeMs) => [msToNanos(timeMs), "level=error msg=bounced"]),
  );

  await walk(`${server.url}/ui/overview?tenant=logged`, async (page) => {
    await page.getByText("found no problems").waitFor();
    await page
      .getByRole("table", { name: "Services" })
      .getByRole("row", { name: /Unknown mailer/ })
      .waitFor();
  });
});

test("a screen's scripts load with the entry point, and its main request is sent first and only once", async () => {
  await sendLogs(server, { service_name: "mail" }, [[msToNanos(Date.now() - 60_000), "Timeout"]]);

  for (const [path, script, request] of [
    ["overview", "OverviewScreen", "/api/v1/services"],
    ["logs?search=timeout", "LogsScreen", "/api/v1/logs/export"],
  ] as const) {
    const paths: string[] = [];
    async function prepare(page: Page): Promise<void> {
      page.on("request", (sent) => paths.push(new URL(sent.url()).pathname));
      await page.route("**/main-*.js", async (route) => {
        await poll(script, () => paths.some((other) => other.includes(script)));
        await route.continue();
      });
    }
    await walk(`${server.url}/ui/${path}`, settle, { prepare });

    // The top bar sends its own requests while the screen's code is loading.
    const queries = paths.filter((other) => other === request || /^\/loki|\/(entities|inspect)$/.test(other));
    assert.equal(queries.lastIndexOf(request), 0, String(queries));
  }
});

test("if data has stopped, the overview says so and calls nothing healthy", async () => {
  await sendNodeMetrics("silent", 35 * 60_000);
  await walk(`${server.url}/ui/overview?tenant=silent`, async (page) => {
    await page
      .getByRole("region", { name: "Open incidents" })
      .getByText(/no data/)
      .first()
      .waitFor();
    await settle(page);
    assert.equal(await page.getByText(/^(No open incidents|No alerts are firing|OK)$/).count(), 0);
  });
});
