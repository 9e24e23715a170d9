// The overview, the service screen and the map, with the demo's incident.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Locator } from "playwright-core";
import { HOUR_MS, MINUTE_MS } from "../../src/lib/time";
import { assertAccessible, settle, walk } from "../support/browser";
import { poll, type TestServer } from "../support/server";

/** Returns a fixed time range that the demo has finished writing. */
function lastHour(): Record<string, string> {
  const endMs = (Math.floor(Date.now() / MINUTE_MS) - 1) * MINUTE_MS;
  return { from: String(endMs - HOUR_MS), to: String(endMs) };
}

export function serviceWalks(server: TestServer): void {
  test("the overview lists the faulty service first and leads to its bad deployment", () =>
    walk(`${server.url}/ui/overview`, async (page) => {
      await page.getByText("Simulated data").waitFor();
      // The first cause shown must be right, although `ads` has the most failed calls.
      const causes = page.getByRole("region", { name: "Open incidents" }).getByRole("heading", { level: 3 });
      assert.match(await causes.first().innerText(), /payment/);
      const endpoints = page.getByRole("table", { name: "Business endpoints" });
      await endpoints.getByRole("row").nth(1).getByText("Affected").waitFor();
      const firstRow = page.getByRole("table", { name: "Services" }).getByRole("row").nth(1);
      await firstRow.filter({ hasText: "payment" }).getByText("Cause").waitFor();
      await page
        .getByRole("table", { name: "Services" })
        .getByRole("row", { name: /High errors ads/ })
        .waitFor();
      await page.getByRole("region", { name: "Error ratio" }).getByRole("application").waitFor();
      await assertAccessible(page);

      await page.setViewportSize({ width: 390, height: 844 });
      await settle(page);
      const overflowing = await page.$$eval("html, main, .data-table, .overview-changes", (elements) =>
        elements
          .filter((element) => element.scrollWidth > element.clientWidth)
          .map(({ className }) => className),
      );
      assert.deepEqual(overflowing, []);
      await page.setViewportSize({ width: 1440, height: 900 });

      await page.getByRole("link", { name: "Read the log lines" }).click();
      assert.match(new URL(page.url()).searchParams.get("q") ?? "", /"payment".*detected_level/);
      await page.goBack();
      await page.getByRole("link", { name: "Done Read the log lines" }).waitFor();
      await page.getByRole("button", { name: "Dismiss the tour" }).click();
      await page.getByRole("region", { name: "Tour of the demo" }).waitFor({ state: "detached" });
      const changes = page.getByRole("region", { name: "Recent changes" });
      await changes.getByRole("link", { name: /catalog.*Good/ }).waitFor();
      await changes.getByRole("link", { name: /payment.*2\.4\.0.*Bad/ }).click();

      const deployment = page
        .getByRole("region", { name: "Versions and changes" })
        .locator("[aria-current=true]");
      await deployment.getByText("the share of failed requests").waitFor();
      await page.getByText(/^team: /).waitFor();
      await page.getByRole("table", { name: "Callers" }).getByRole("link", { name: "checkout" }).waitFor();
      await assertAccessible(page);
      await page.getByRole("table", { name: "Endpoints" }).getByRole("link").first().click();
      assert.match(new URL(page.url()).searchParams.get("q") ?? "", /service\.name = "payment".*Charge/);
    }));

  test("job: check a service", () =>
    walk(`${server.url}/ui/overview?${new URLSearchParams(lastHour())}`, async (page) => {
      const table = (name: string): Locator => page.getByRole("table", { name });
      const row = table("Services").getByRole("row", { name: /payment/ });
      const readFigures = async (): Promise<string[]> => {
        await settle(page);
        return (await row.innerText()).match(/[\d.]+(\/s|%| ms)/g)?.slice(0, 3) ?? [];
      };

      const figures = await readFigures();
      assert.equal(figures.length, 3);
      await page.getByRole("region", { name: "Services" }).getByRole("link", { name: "Show all" }).click();
      await page.getByRole("searchbox", { name: "Filter services" }).waitFor();
      assert.deepEqual(await readFigures(), figures);
      await row.getByRole("link", { name: "payment" }).click();
      for (const figure of figures) await page.getByText(`${figure} overall`).waitFor();
      await page
        .getByRole("region", { name: "Open incidents" })
        .getByRole("link", { name: /payment/ })
        .waitFor();

      await table("Endpoints")
        .getByRole("img", { name: /Own code/ })
        .waitFor();
      await page.getByRole("region", { name: "CPU usage" }).getByRole("application").waitFor();
      await table("Exceptions")
        .getByRole("row", { name: /IllegalStateException.*ago.*2\.4\.0/ })
        .waitFor();

      for (const name of ["Exceptions", "Statements"]) {
        await table(name).getByRole("link").first().click();
        await table("Traces").getByRole("link").first().waitFor();
        await page.goBack();
      }
      await table("Exceptions").getByRole("link", { name: "Trace", exact: true }).click();
      await page.getByText("IllegalStateException").first().waitFor();
      await page.goBack();

      await page
        .getByRole("list", { name: "Time per request" })
        .getByRole("link", { name: "payment-db" })
        .click();
      await page.getByRole("heading", { name: "payment-db" }).waitFor();
      await table("Statements").getByText("INSERT INTO payments").waitFor();
      await table("Callers").getByRole("link", { name: "payment", exact: true }).waitFor();
      await assertAccessible(page);
    }));

  test("the map shows latency, and leads to caches and queues", () =>
    walk(`${server.url}/ui/map`, async (page) => {
      await page.getByRole("button", { name: /^payment .*errors · Incident/ }).waitFor();
      await page.getByRole("button", { name: /^ads .*errors · High/ }).waitFor();
      await page.getByRole("button", { name: /^cart-db .* p95 / }).press("Enter");
      await page
        .getByRole("table", { name: "Callers" })
        .getByRole("row", { name: /cart.* ms$/ })
        .waitFor();
      await page.getByRole("link", { name: "Open cache" }).click();
      await page.getByRole("table", { name: "Statements" }).getByText("HGETALL").waitFor();

      await page.goBack();
      await page.getByRole("button", { name: /^email / }).press("Enter");
      await page.getByRole("table", { name: "Callers" }).getByRole("link", { name: "orders" }).click();
      await page.getByRole("table", { name: "Consumers" }).getByRole("link", { name: "email" }).waitFor();
    }));

  test("the map runs from left to right, survives a refresh and works by keyboard", () =>
    walk(`${server.url}/ui/map`, async (page) => {
      const node = (name: string): Locator => page.getByRole("button", { name: new RegExp(`^${name} `) });
      const left = async (name: string): Promise<number> => (await node(name).boundingBox())?.x ?? Number.NaN;
      assert.ok((await left("frontend")) < (await left("checkout")));
      assert.ok((await left("checkout")) < (await left("payment")));
      await assertAccessible(page);

      const fitted = await left("payment");
      await node("payment").press("ArrowLeft");
      await poll("the map to pan", async () => (await left("payment")) > fitted);
      const panned = await node("payment").boundingBox();
      await page.getByRole("button", { name: "Refresh" }).click();
      await settle(page);
      assert.deepEqual(await node("payment").boundingBox(), panned);

      await node("payment").press("Enter");
      await page.getByRole("link", { name: "Show neighbors" }).press("Enter");
      await page.getByRole("heading", { name: "Neighbors of payment" }).waitFor();
      await node("checkout").waitFor();
      assert.equal(await node("frontend").count(), 0);
    }));
}
