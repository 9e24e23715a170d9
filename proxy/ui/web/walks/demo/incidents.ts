// The demo's incident, the inspection of a time, and the life of an SLO.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import type { Page } from "playwright-core";
import { assertAccessible, walk } from "../support/browser";
import type { TestServer } from "../support/server";

const NOTE = "<b>Rolling back</b>";

async function submitDialog(page: Page, name: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name, exact: true }).click();
  await dialog.waitFor({ state: "detached" });
}

export function incidentWalks({ url }: TestServer): void {
  test("an inspection of any time lists its findings with their evidence", () =>
    walk(`${url}/ui/incidents`, async (page) => {
      const time = page.getByRole("textbox", { name: /Find problems/ });
      await time.fill("yesterday");
      await time.press("Enter");
      await page.getByText("Enter a time such as").waitFor();

      await time.fill("now-1m");
      await page.getByRole("button", { name: "Inspect" }).click();
      const finding = page.getByRole("list", { name: "Findings" }).getByRole("listitem").first();
      assert.match(await finding.innerText(), /payment/);
      await assertAccessible(page);

      await finding.getByRole("link", { name: "Traces" }).first().click();
      await page.waitForURL(/\/ui\/traces\?/);
    }));

  test("job: create an SLO", () =>
    walk(`${url}/ui/slos?create=1&service=payment`, async (page) => {
      await page.getByPlaceholder("payment-availability").waitFor();
      await assertAccessible(page);
      await submitDialog(page, "Create");
      await page.getByRole("heading", { name: "payment-availability" }).waitFor();
      await page.getByText(/^From \d+ (min|h) of data, not the full 30d$/).waitFor();
      await page.getByRole("region", { name: "Budget left" }).getByRole("application").waitFor();
      await page.getByRole("table", { name: "Burn rates" }).getByText("Exceeded").first().waitFor();
      await assertAccessible(page);

      await page.getByRole("button", { name: "Edit" }).click();
      await page.getByLabel("Objective").fill("95");
      await submitDialog(page, "Save");
      await page.getByText("Objective 95%").waitFor();

      await page.getByRole("button", { name: "Edit" }).click();
      const sloUrl = `${url}/api/v1/slos/payment-availability`;
      const { definition } = (await (await fetch(sloUrl)).json()).data;
      await fetch(sloUrl, { method: "PUT", body: JSON.stringify({ ...definition, description: "Changed" }) });
      await page.getByRole("button", { name: "Save" }).click();
      await page.getByText("Someone else has changed this.").waitFor();

      await page.goto(`${url}/ui/slos?create=1&service=payment`);
      await page.getByPlaceholder("payment-availability-2").fill("payment-availability");
      await page.getByRole("button", { name: "Create" }).click();
      await page.getByText("An SLO with this name exists.").waitFor();
      await page.keyboard.press("Escape");
      await page.getByRole("button", { name: "Discard" }).click();

      await page.goto(`${url}/ui/overview`);
      await page
        .getByRole("table", { name: "SLOs" })
        .getByRole("link", { name: "payment-availability" })
        .click();
      await page.getByRole("button", { name: "Delete" }).click();
      await submitDialog(page, "Delete");
      await page.getByRole("region", { name: "SLOs" }).waitFor();
      await page.getByRole("link", { name: "payment-availability" }).waitFor({ state: "detached" });
    }));

  test("an incident shows its cause, takes a note, is exported, and is marked as expected", () =>
    walk(`${url}/ui/overview`, async (page) => {
      await page
        .getByRole("region", { name: "Open incidents" })
        .getByRole("link", { name: /payment/ })
        .click();
      const cause = page.getByRole("region", { name: "Cause" });
      assert.match(
        await cause.innerText(),
        /Next step\s+Roll back .*\s+Path\s+frontend → .*payment\s+Affected/,
      );
      await cause.getByRole("list", { name: "Evidence" }).getByRole("link").first().waitFor();
      await assertAccessible(page);

      await page.getByRole("button", { name: "Add note" }).click();
      await page.getByLabel("Your name").fill("Ada");
      await page.getByRole("textbox", { name: "Note" }).fill(NOTE);
      await submitDialog(page, "Add note");
      const timeline = page.getByRole("region", { name: "Timeline" });
      await timeline.getByRole("listitem").filter({ hasText: "Ada" }).getByText(NOTE).waitFor();

      const download = page.waitForEvent("download");
      await page.getByRole("button", { name: "Export Markdown" }).click();
      assert.match(await readFile(await (await download).path(), "utf8"), /^#.*Rolling back/s);

      await page.getByRole("button", { name: "Mark as expected" }).click();
      await submitDialog(page, "Mark as expected");
      await page.getByText("Expected", { exact: true }).waitFor();
      await page.getByRole("button", { name: "Undo expected" }).click();
      await submitDialog(page, "Remove mark");
      await page.getByRole("button", { name: "Mark as expected" }).waitFor();

      await page.getByRole("link", { name: "Investigate" }).click();
      await page
        .getByRole("region", { name: "Likely causes" })
        .getByRole("heading", { name: /payment/ })
        .first()
        .waitFor();
    }));
}
