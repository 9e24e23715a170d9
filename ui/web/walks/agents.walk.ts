// Walks through the agent list and the life cycle of a policy.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { press, submit } from "./support/forms";
import { TestAgent } from "./support/opamp";
import { poll, startServer } from "./support/server";

const server = await startServer();
after(async () => {
  await closeBrowser();
  await server.stop();
});

const agents = ["cart", "cart", "cart", "mail"].map(
  (service, index) =>
    new TestAgent(server, {
      "service.name": service,
      "service.instance.id": `${service}-${index}`,
      "deployment.environment.name": "production",
      "telemetry.sdk.version": `1.${index}.0`,
    }),
);

/** Lets the agents poll until the screen shows `text`, and only the agents of cart have `config`. */
async function syncUntil(page: Page, text: string | RegExp, config: string): Promise<void> {
  await poll(`${text} with "${config}"`, async () => {
    await Promise.all(agents.map((agent) => agent.sync()));
    assert.deepEqual(
      agents.map((agent) => agent.config),
      [config, config, config, ""],
    );
    await page.getByRole("button", { name: "Refresh" }).click();
    await settle(page);
    return page.getByText(text).count();
  });
}

async function changePolicy(page: Page, action: string, fields?: Record<string, string>): Promise<void> {
  await press(page, action);
  await submit(page, fields);
}

test("the empty screen shows the endpoint, and connected agents are filtered", () =>
  walk(`${server.url}/ui/agents`, async (page) => {
    await page.getByText(`${server.url}/v1/opamp`).waitFor();
    await assertAccessible(page);
    await syncUntil(page, "mail-3", "");
    await page.getByRole("searchbox").fill("cart 1.2.0");
    await page.reload();
    await page.getByText("1 of 4").waitFor();
    await page
      .getByRole("row", { name: "Healthy cart cart-2 production 1.2.0 None" })
      .getByText("cart-2")
      .click();
    await page.getByRole("complementary", { name: "Agent" }).getByRole("button", { name: "Close" }).click();
    await page.getByRole("button", { name: "Any health" }).click();
    await page.getByRole("option", { name: "Silent" }).click();
    await page.getByRole("button", { name: "Clear the filters" }).click();
    await page.getByText("mail-3").waitFor();
  }));

test("a policy is created, rolled out, halted by a failure, rolled back and deleted", () =>
  walk(
    `${server.url}/ui/agents`,
    async (page) => {
      await page.getByRole("button", { name: "New policy" }).click();
      await submit(
        page,
        { Name: "logging", Service: "cart", "Percentage of agents": "200" },
        { staysOpen: true },
      );
      await page.getByText("Enter a whole number from 0 to 100.").waitFor();
      await submit(
        page,
        { "Sampling rate": "0.25", "Silence timeout": "soon", "Percentage of agents": "0" },
        { staysOpen: true },
      );
      await page.getByRole("dialog").getByRole("alert").getByText(/soon/).waitFor();
      await assertAccessible(page);
      await submit(page, {
        Configuration: "level: info",
        "Silence timeout": "5m",
      });
      await page.getByText("Rolling out, 0%").click();
      await syncUntil(page, "0 of 3 applied", "");

      await changePolicy(page, "Raise percentage", { "Percentage of agents": "100" });
      await syncUntil(page, "Observing", "level: info");
      await page.getByRole("row", { name: "3 of 3 applied" }).waitFor();

      await changePolicy(page, "Edit", { Configuration: "level: invalid" });
      await syncUntil(page, /halted: .*unknown log level/, "level: info");
      await assertAccessible(page);

      await changePolicy(page, "Edit and retry", { Configuration: "level: debug" });
      await syncUntil(page, "Observing", "level: debug");
      await changePolicy(page, "Roll back");
      await syncUntil(page, "Halted", "level: info");
      await changePolicy(page, "Delete");
      await page.getByText("No policies").waitFor();
    },
    { expectsFailedRequests: true },
  ));
