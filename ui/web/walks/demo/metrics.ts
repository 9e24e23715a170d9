// Walks from a metric of the demo to the other signals.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, walk } from "../support/browser";
import type { TestServer } from "../support/server";

/** The demo logs every failure, but only some of the successful requests. */
const LATENCY_QUERY = `histogram_quantile(0.95, sum by (le, service) (rate(traces_spanmetrics_latency_bucket{status_code="STATUS_CODE_ERROR"}[5m])))`;

export function metricWalks(server: TestServer): void {
  test("an exemplar leads to its trace and its logs, and Back restores each view", () =>
    // The spans and logs of the newest exemplars may still be on their way.
    walk(
      `${server.url}/ui/metrics?${new URLSearchParams({ q: LATENCY_QUERY, from: "now-30m", to: "now-1m" })}`,
      async (page) => {
        await page.getByRole("row", { name: 'service="payment"' }).click();
        const isolation = page.getByText('Only service="payment"');
        await isolation.waitFor();
        await assertAccessible(page);
        const exemplar = page.getByRole("link", { name: /^Exemplar of/ }).last();
        await exemplar.click();

        const paymentSpan = page.getByRole("treeitem", { name: /payment/ }).first();
        await paymentSpan.waitFor();
        const traceUrl = page.url();
        await page.getByRole("main").getByRole("link", { name: "Logs", exact: true }).click();
        // Payment has the trace ID in the text of its lines, and checkout has it in their metadata.
        const lines = page.getByRole("table", { name: "Log lines" }).getByRole("row");
        await lines
          .filter({ hasText: /payment.*no fee schedule/ })
          .first()
          .waitFor();
        await lines
          .filter({ has: page.getByRole("cell", { name: "checkout", exact: true }) })
          .first()
          .waitFor();
        const traceId = new URL(traceUrl).searchParams.get("id");
        assert.match(new URL(page.url()).searchParams.get("q") ?? "", new RegExp(`"${traceId}"`));

        await page.goBack();
        await paymentSpan.waitFor();
        assert.equal(page.url(), traceUrl);
        await page.goBack();
        await isolation.waitFor();
        await exemplar.waitFor();
      },
    ));

  test("the usual range comes from the previous days", () =>
    walk(`${server.url}/ui/metrics?q=sum(process_memory_usage_bytes)`, async (page) => {
      await page.getByRole("button", { name: "Show usual range" }).click();
      await page.getByRole("application", { name: "Graph" }).focus();
      await page
        .getByRole("tooltip")
        .getByText(/Usual range.*iB – .*iB/)
        .waitFor();
    }));
}
