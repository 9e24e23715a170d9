// Tests the order of services.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Alert } from "../../api/alerts";
import type { ServiceSummary } from "../../api/generated";
import { rankServices } from "./health";

test("the services of an incident precede a noisy service, although their alerts omit the namespace", () => {
  const ratios = { idle: undefined, quiet: 0, noisy: 0.3, frontend: 0.1, payment: 0.05 };
  const services = Object.entries(ratios).map(
    ([service, error_ratio]) => ({ service, namespace: "shop", error_ratio }) as ServiceSummary,
  );
  const alert = { service: { service: "frontend" } } as Alert;
  const ranked = rankServices(services, [{ id: "payment", cause: { service: "payment" }, alerts: [alert] }]);
  assert.deepEqual(
    ranked.map(({ service }) => service),
    ["payment", "frontend", "noisy", "quiet", "idle"],
  );
});
