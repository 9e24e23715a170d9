// The demo's incident, the inspection of a time, and the life of an SLO.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import type { Locator, Page } from "playwright-core";
import type { Incident, PageList } from "../../src/api/generated";
import { HOUR_MS } from "../../src/lib/time";
import { assertAccessible, settle, walk } from "../support/browser";
import { submit } from "../support/forms";
import type { TestServer } from "../support/server";
import { post } from "../support/telemetry";

const NOTE = "<b>Rolling back</b>";
const PERIOD = String.raw`\d\d:\d\d to \d\d:\d\d`;

async function selectAction(page: Page, name: string): Promise<void> {
  await page.getByRole("button", { name: "More actions" }).click();
  await page.getByRole("menuitem", { name }).click();
}

/** Opens the incident from the overview, and waits for the chart of its harm. */
async function openIncident(page: Page): Promise<void> {
  await page
    .getByRole("region", { name: "Open incidents" })
    .getByRole("link", { name: /payment/ })
    .click();
  await page.getByRole("region", { name: "Error ratio" }).getByRole("button", { name: "payment" }).waitFor();
}

function findFact(page: Page, label: string): Locator {
  return page.locator(".fact-list > div").filter({ has: page.getByText(label, { exact: true }) });
}

async function findClippedTexts(page: Page, selector: string): Promise<(string | null)[]> {
  await settle(page);
  return page.$$eval(selector, (elements) =>
    elements.filter((item) => item.scrollWidth > item.clientWidth).map((item) => item.textContent),
  );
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
      await submit(page);
      await page.getByRole("heading", { name: "payment-availability" }).waitFor();
      await page.getByText(/^From \d+ (min|h) of data, not the full 30d$/).waitFor();
      await page
        .getByRole("region", { name: "Budget left, cut off at -100%" })
        .getByRole("application")
        .waitFor();
      await page.getByRole("table", { name: "Burn rates" }).getByText("Exceeded").first().waitFor();
      await assertAccessible(page);

      await page.getByRole("button", { name: "Edit" }).click();
      await page.getByLabel("Objective").fill("95");
      await submit(page);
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
      await submit(page);
      await page.getByRole("region", { name: "SLOs" }).waitFor();
      await page.getByRole("link", { name: "payment-availability" }).waitFor({ state: "detached" });
    }));

  test("an incident and its investigation have the same onset and figures", () =>
    walk(
      `${url}/ui/overview`,
      async (page) => {
        await openIncident(page);
        const title = await page.getByRole("heading", { level: 1 }).innerText();
        const onset = await findFact(page, "Onset").getByRole("definition").first().innerText();
        const cause = page.getByRole("region", { name: "Cause" });
        const harm = await cause.getByText(new RegExp(`^In a sample from ${PERIOD} UTC, \\d+% `)).innerText();
        const explanation = await cause.getByText(/^Cause: /).innerText();
        const harmFact = findFact(page, "Harm from this cause");
        const worst = await harmFact.innerText();
        assert.match(worst, new RegExp(PERIOD));

        const changes = page.getByRole("region", { name: "Changes" });
        await changes.getByText("Figures of the verdict").waitFor();
        assert.doesNotMatch(await changes.innerText(), /%/);
        await changes.getByText("Figures of the verdict").click();
        await changes.getByText(new RegExp(`^Measured from ${PERIOD}, for 2.4.0 only$`)).waitFor();

        await page.getByRole("link", { name: "Investigate" }).click();
        const causes = page.getByRole("region", { name: "Likely causes" });
        await causes.getByText(`Since ${onset}`).waitFor();
        await causes.getByText(harm).waitFor();
        await causes.getByText(explanation).waitFor();
        await causes.getByText(/^Cause: \d+ failed spans$/).waitFor();
        await page.getByRole("heading", { level: 1, name: title }).waitFor();
        await page.getByRole("region", { name: "Error ratio" }).getByRole("application").waitFor();
        assert.deepEqual(await findClippedTexts(page, "h1, .top-bar > :not(.palette-button) .truncate"), []);
        await assertAccessible(page);

        await page.getByRole("banner").getByRole("link", { name: "Incident", exact: true }).click();
        await page.getByRole("region", { name: "Alerts" }).getByRole("link").first().click();
        await causes.getByText(harm).waitFor();
        assert.equal(await harmFact.innerText(), worst);

        await page.getByRole("button", { name: "Analyze the end of the time range" }).click();
        await causes.getByText(harm).waitFor({ state: "detached" });
        await page.getByRole("banner").getByRole("link", { name: "Incident", exact: true }).click();
        await page.getByRole("heading", { level: 1, name: title }).waitFor();
      },
      { viewport: { width: 1280, height: 800 } },
    ));

  test("job: handle an incident on a phone", () =>
    walk(
      `${url}/ui/overview`,
      async (page) => {
        await openIncident(page);
        const pages = page.getByRole("region", { name: "Pages" }).getByRole("listitem");
        await pages.nth(1).waitFor();
        assert.match(await pages.first().innerText(), /Open\s+critical/);
        await assertAccessible(page);

        assert.deepEqual(await findClippedTexts(page, "html, main, h1, .fact-list dd"), []);
        const nextStep = await page.getByText(/^Roll back /).boundingBox();
        assert.ok(nextStep && nextStep.y < 400, "the next step must be visible without scrolling");

        await page.getByRole("button", { name: "Acknowledge" }).tap();
        await page.getByLabel("Your name").fill("first-responder");
        await submit(page);
        await page.getByRole("status").getByText("Incident and 2 pages acknowledged").waitFor();
        await page.getByRole("definition").getByText("Acknowledged by first-responder").waitFor();
        await pages.filter({ hasText: "Acknowledged by first-responder" }).nth(1).waitFor();
        await page.getByRole("button", { name: "Acknowledge" }).waitFor({ state: "detached" });
      },
      { viewport: { width: 390, height: 844 }, hasTouch: true },
    ));

  test("an acknowledgement from an outdated screen reports who was first", () =>
    walk(
      `${url}/ui/overview`,
      async (page) => {
        await openIncident(page);
        await findFact(page, "Assignee").getByText("2 pages acknowledged, but not the incident").waitFor();
        await page.getByRole("button", { name: "Acknowledge" }).click();
        await page.getByLabel("Your name").fill("Ada");

        await page.unrouteAll({ behavior: "wait" });
        await submit(page);
        await page.getByRole("status").getByText("Already acknowledged by first-responder").waitFor();
      },
      {
        // The screen gets the incident as it was before the previous walk acknowledged it.
        prepare: (page) =>
          page.route("**/api/v1/incidents/*", async (route) => {
            const json = await (await route.fetch()).json();
            await route.fulfill({ json: { ...json, data: { ...json.data, acknowledged_by: undefined } } });
          }),
      },
    ));

  test("job: handle an incident", () =>
    walk(`${url}/ui/overview`, async (page) => {
      await openIncident(page);
      const cause = page.getByRole("region", { name: "Cause" });
      assert.match(await cause.innerText(), /Path\s+frontend → .*payment\s+Affected/);
      await page.getByText(/^Next step: Roll back /).waitFor();
      await settle(page);
      assert.equal((await page.getByRole("main").innerText()).match(/IllegalStateException/g)?.length, 1);
      await cause.getByRole("link", { name: "Show evidence" }).click();
      await cause.getByRole("list", { name: "Evidence" }).getByRole("link").first().waitFor();
      await assertAccessible(page);

      await page.getByRole("button", { name: "Add note" }).click();
      await page.getByLabel("Your name").fill("Ada");
      await page.getByRole("textbox", { name: "Note" }).fill(NOTE);
      await submit(page);
      const timeline = page.getByRole("region", { name: "Timeline" });
      await timeline.getByRole("listitem").filter({ hasText: "Ada" }).getByText(NOTE).waitFor();

      // A page that escalates again needs another acknowledgement, which now takes one press.
      const { pages }: PageList = (await (await fetch(`${url}/api/v1/on-call/pages`)).json()).data;
      await post({ url }, `/api/v1/on-call/pages/${pages[0]?.id}/unacknowledge`, "application/json", "{}");
      await page.getByRole("button", { name: "Acknowledge 1 page" }).click();
      await page.getByRole("status").getByText("1 page acknowledged", { exact: true }).waitFor();
      await page.getByRole("region", { name: "Pages" }).getByText("Acknowledged by Ada").first().waitFor();

      await page.getByRole("button", { name: "Assign" }).click();
      await page.getByLabel("Assignee").fill("substitute");
      await submit(page);
      await page.getByRole("definition").getByText("substitute").waitFor();

      const entries = await timeline.innerText();
      assert.match(entries, /Opened\s+Some requests of /);
      assert.match(entries, /\d\s+Acknowledged\s+by first-responder/);
      assert.match(entries, /\d\s+Assigned\s+to substitute by Ada/);

      const download = page.waitForEvent("download");
      await selectAction(page, "Export Markdown");
      assert.match(await readFile(await (await download).path(), "utf8"), /^#.*Rolling back/s);

      const id = new URL(page.url()).searchParams.get("id");
      const { baseline }: Incident = (await (await fetch(`${url}/api/v1/incidents/${id}`)).json()).data;
      const analysis = page.waitForRequest(new RegExp(`/causes\\?.*baseline_end=${baseline.end}`));
      await page.getByRole("link", { name: "Investigate" }).click();
      await analysis;
      await page
        .getByRole("region", { name: "Likely causes" })
        .getByRole("heading", { name: "Deployment of payment" })
        .waitFor();
      await page.goBack();

      await page.getByRole("button", { name: "Resolve" }).click();
      await page.getByText("the next inspection reopens the incident").waitFor();
      await page.getByLabel("Resolution").fill("Rolled back");
      await submit(page);
      await timeline.getByRole("listitem").filter({ hasText: "Resolved" }).getByText("Rolled back").waitFor();

      const badge = page.locator(".badge").getByText("Expected", { exact: true });
      await selectAction(page, "Mark as expected");
      await submit(page);
      await badge.waitFor();
      await selectAction(page, "Undo expected");
      await submit(page);
      await badge.waitFor({ state: "detached" });
    }));

  test("a service whose alerts are silenced is not shown as firing", async () => {
    const silence = {
      matchers: [{ name: "service", value: "frontend", isRegex: false }],
      startsAt: new Date().toISOString(),
      endsAt: new Date(Date.now() + HOUR_MS).toISOString(),
      createdBy: "first-responder",
      comment: "Rolling back",
    };
    await post({ url }, "/alertmanager/api/v2/silences", "application/json", JSON.stringify(silence));

    await walk(`${url}/ui/services`, async (page) => {
      await page.getByRole("row", { name: /frontend.*Silenced/ }).waitFor();
      await page.getByRole("row", { name: /checkout.*Firing/ }).waitFor();
    });
  });
}
