// The overview, the service screen and the map, with the demo's incident.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, settle, walk } from "../support/browser";
import { poll, type TestServer } from "../support/server";

export function serviceWalks(server: TestServer): void {
  test("the overview lists the faulty service first and leads to its bad deployment", () =>
    walk(`${server.url}/ui/overview`, async (page) => {
      await page.getByText("Simulated data").waitFor();
      // The first cause shown must be right, although `ads` has the most failed calls.
      const causes = page.getByRole("region", { name: "Firing alerts" }).getByRole("heading", { level: 3 });
      assert.match(await causes.first().innerText(), /Likely cause\s+payment/);
      const firstRow = page.getByRole("table", { name: "Services" }).getByRole("row").nth(1);
      await firstRow.filter({ hasText: "payment" }).getByText("Likely cause").waitFor();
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
      await page.getByRole("table", { name: "Operations" }).getByRole("link").first().click();
      assert.match(new URL(page.url()).searchParams.get("q") ?? "", /service\.name = "payment" && name = /);
    }));

  test("the map runs from left to right, survives a refresh and works by keyboard", () =>
    walk(`${server.url}/ui/map`, async (page) => {
      const node = (name: string): ReturnType<typeof page.getByRole> =>
        page.getByRole("button", { name: new RegExp(`^${name} `) });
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
