// The entity and service screens of tenants that send only metrics or only logs.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { MINUTE_MS, msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { startServer } from "./support/server";
import { sendLogs, sendSamples, type WriteTarget } from "./support/telemetry";

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

function tenant(name: string): WriteTarget {
  return { url: server.url, headers: { "X-Scope-OrgID": name } };
}

/** Sends two scrapes per minute for the last half hour. `scrape` returns the samples after some seconds. */
function sendScrapes(name: string, scrape: (seconds: number) => string[]): Promise<void> {
  const startMs = Date.now() - 30 * MINUTE_MS;
  const times = Array.from({ length: 61 }, (_, index) => index * 30);
  const lines = times.flatMap((seconds) =>
    scrape(seconds).map((line) => `${line} ${startMs + seconds * 1000}`),
  );
  return sendSamples(tenant(name), lines);
}

test("a host with only node_exporter has charts with units, and a disk check that can be turned off", async () => {
  const target = 'job="node",instance="db-1:9100"';
  await sendScrapes("node", (seconds) => [
    `node_cpu_seconds_total{${target},cpu="0",mode="idle"} ${seconds * 0.75}`,
    `node_cpu_seconds_total{${target},cpu="0",mode="user"} ${seconds * 0.25}`,
    `node_filesystem_size_bytes{${target},mountpoint="/"} 1000`,
    `node_filesystem_avail_bytes{${target},mountpoint="/"} 600`,
    `node_filesystem_size_bytes{${target},mountpoint="/data"} 1000`,
    `node_filesystem_avail_bytes{${target},mountpoint="/data"} 5`,
    `node_load1{${target}} 1.5`,
    `node_disk_read_bytes_total{${target},device="sda"} ${seconds * 2048}`,
    `node_network_receive_bytes_total{${target},device="eth0"} ${seconds * 4096}`,
    `node_network_receive_bytes_total{${target},device="lo"} ${seconds * 8192}`,
    `node_uname_info{${target},nodename="orders-primary",sysname="Linux"} 1`,
    `pg_up{job="postgres",instance="orders-db:9187"} 1`,
  ]);

  await walk(`${server.url}/ui/entities?tenant=node`, async (page) => {
    const table = page.getByRole("table", { name: "Entities" });
    await table.getByRole("row", { name: /orders-db.*postgresql.*Up/ }).waitFor();
    await assertAccessible(page);
    await page.getByRole("searchbox", { name: "Filter entities" }).fill("postgres");
    await page.getByText("1 of 2 entities").waitFor();
    await page.getByRole("searchbox", { name: "Filter entities" }).clear();
    await page.getByRole("button", { name: /^All kinds/ }).click();
    await page.getByRole("option", { name: "Hosts" }).click();
    await page.getByText("1 entity").waitFor();

    await table.getByRole("link", { name: "db-1" }).click();
    await page.getByRole("heading", { name: "orders-primary (db-1)" }).waitFor();
    for (const [name, value] of [
      ["CPU utilization", "25%"],
      ["Load average", "1.5"],
      ["Disk I/O", "2 KiB/s"],
      ["Network throughput", "4 KiB/s"],
    ] as const) {
      await page
        .getByRole("region", { name })
        .getByTitle(/current/)
        .getByText(value)
        .waitFor();
    }
    const disk = page.getByRole("region", { name: "Disk utilization" });
    await disk.getByRole("button", { name: "/data" }).waitFor();
    await disk.getByText(/^5 B of .* available on \/data$/).waitFor();
    await disk.getByRole("img", { name: "High" }).waitFor();
    await page
      .getByRole("list", { name: "Findings" })
      .getByText(/disk utilization/)
      .first()
      .waitFor();
    await assertAccessible(page);

    const check = page
      .getByRole("table", { name: "Checks" })
      .getByRole("row", { name: /disk utilization.*99.5%.*≤ 95%/ });
    for (const [name, status, severity] of [
      ["Turn off", /^Off$/, /^Info$/],
      ["Turn on", /Warning|Critical/, /Warning|Critical/],
    ] as const) {
      await check.getByRole("button", { name }).click();
      await page.getByRole("dialog").getByRole("button", { name }).click();
      await check.getByText(status).waitFor();
      await page.getByRole("list", { name: "Findings" }).getByText(severity).waitFor();
    }

    await disk.getByRole("link", { name: "Open the query" }).click();
    await page.waitForURL(/metrics\?.*node_filesystem_avail_bytes/);
  });
});

test("a host's chart ends with the value that the table shows", async () => {
  const target = 'job="node",instance="web-1:9100"';
  const endMs = Math.floor(Date.now() / MINUTE_MS) * MINUTE_MS - 5000;
  const lines = [90_000, 60_000, 30_000, 1000].flatMap((ageMs) => [
    `node_memory_MemTotal_bytes{${target}} 100 ${endMs - ageMs}`,
    `node_memory_MemAvailable_bytes{${target}} ${ageMs === 1000 ? 30 : 80} ${endMs - ageMs}`,
  ]);
  await sendSamples(tenant("latest"), lines);

  await walk(
    `${server.url}/ui/entities?tenant=latest&from=${endMs - 60 * MINUTE_MS}&to=${endMs}`,
    async (page) => {
      await page
        .getByRole("row", { name: /web-1.*70%/ })
        .getByRole("link")
        .click();
      await settle(page);
      assert.equal(
        await page
          .getByRole("region", { name: "Memory utilization" })
          .getByTitle(/current/)
          .innerText(),
        "70%",
      );
    },
  );
});

test("a host and a workload with only logs show their own lines", async () => {
  const nanos = msToNanos(Date.now() - MINUTE_MS);
  const cart = { app: "cart", namespace: "shop", pod: "cart-api-7c9f8d6b5d-x2lqz", node: "node-a" };
  await sendLogs(tenant("logs"), cart, [[nanos, "level=error msg=overflow"]]);
  await sendLogs(tenant("logs"), { job: "syslog", host: "node-b" }, [[nanos, "link is down"]]);

  await walk(`${server.url}/ui/entity?tenant=logs&kind=workload&name=cart-api`, async (page) => {
    const lines = page.getByRole("table", { name: "Log lines" });
    await lines.getByText("overflow").waitFor();
    await page.getByRole("table", { name: "Instances" }).getByText(cart.pod).waitFor();
    await assertAccessible(page);

    await page.getByRole("table", { name: "Hosts" }).getByRole("link", { name: "node-a" }).click();
    await page.getByRole("heading", { name: "node-a" }).waitFor();
    await lines.getByText("overflow").waitFor();
    assert.equal(await lines.getByText("link is down").count(), 0);
    await page.getByRole("region", { name: "Log volume" }).getByRole("button", { name: "error" }).click();
    await page.waitForURL(/logs\?.*detected_level/);

    await page.goto(`${server.url}/ui/entity?tenant=logs&kind=host&name=node-b`);
    await lines.getByText("link is down").click();
    await page.getByRole("complementary").getByText("link is down").first().waitFor();
  });
});

test("a service with only metrics has traffic, endpoints and runtime metrics", async () => {
  const target = 'job="billing",instance="worker-1:8080"';
  await sendScrapes("metrics", (seconds) => [
    `http_server_requests_seconds_count{${target},uri="/invoices",status="200"} ${seconds * 9}`,
    `http_server_requests_seconds_count{${target},uri="/invoices",status="500"} ${seconds}`,
    `http_server_requests_seconds_sum{${target},uri="/invoices",status="200"} ${seconds}`,
    `http_server_requests_seconds_sum{${target},uri="/invoices",status="500"} ${seconds}`,
    `process_resident_memory_bytes{${target}} ${256 * 2 ** 20}`,
  ]);

  await walk(`${server.url}/ui/services?tenant=metrics`, async (page) => {
    await page.getByRole("row", { name: /billing.*10%.*256 MiB/ }).click();
    await page.getByRole("region", { name: "Memory usage" }).getByRole("application").waitFor();
    const endpoint = page
      .getByRole("table", { name: "Endpoints" })
      .getByRole("row", { name: /invoices.*10%/ });
    const href = await endpoint.getByRole("link", { name: "Create SLO" }).getAttribute("href");
    assert.match(String(href), /^slos\?.*create=1&service=billing&endpoint=%2Finvoices$/);
    await assertAccessible(page);
  });
});
