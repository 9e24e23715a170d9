// `npm run dev`: serves the UI from its sources, and bundles them again on every page load.

import { parseArgs } from "node:util";
import { bundle } from "../build.mjs";
import { startDevServer } from "./devServer";

const { values } = parseArgs({
  options: {
    url: { type: "string", default: "http://127.0.0.1:7300" },
    port: { type: "string", default: "7310" },
  },
});
await startDevServer(values.url, Number(values.port), () => bundle({ isDevelopment: true }));
console.log(`http://127.0.0.1:${values.port}/ui/overview`);
