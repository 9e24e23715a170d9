// Runs the walks that need `tricord demo`. They share one demo, because starting it takes several seconds.

import { after } from "node:test";
import { incidentWalks } from "./demo/incidents";
import { investigateWalks } from "./demo/investigate";
import { metricWalks } from "./demo/metrics";
import { serviceWalks } from "./demo/services";
import { traceSearchWalks } from "./demo/traces";
import { closeBrowser } from "./support/browser";
import { startDemo, type TestServer } from "./support/server";

const WALKS: readonly ((server: TestServer) => void)[] = [
  // Each module in walks/demo exports a function that registers its tests.
  serviceWalks,
  investigateWalks,
  traceSearchWalks,
  metricWalks,
  // These walks resolve the incident, so they run last.
  incidentWalks,
];

const server = await startDemo();
after(async () => {
  await closeBrowser();
  await server.stop();
});
for (const register of WALKS) register(server);
