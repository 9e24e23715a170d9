// Sends wall, CPU and heap profiles with Pyroscope's Node.js SDK.
//
// usage: node pyroscope_node.cjs URL SERVICE

const { setTimeout: sleep } = require("node:timers/promises");
const Pyroscope = require("@pyroscope/nodejs").default;

const [serverAddress, appName] = process.argv.slice(2);
const pages = [];

function renderPage() {
  const start = process.cpuUsage();
  let sum = 0;
  while (process.cpuUsage(start).user < 1_000_000) {
    for (let index = 0; index < 1_000_000; index++) sum += Math.sqrt(index);
    pages.push(new Array(4096).fill(sum));
  }
}

async function main() {
  Pyroscope.init({
    serverAddress,
    appName,
    flushIntervalMs: 500,
    tags: { region: "eu" },
    wall: { collectCpuTime: true },
    heap: { samplingIntervalBytes: 16_384 },
  });
  Pyroscope.start();
  renderPage();
  // The SDK uploads a heap profile only at a flush interval, so stop after the first one.
  await sleep(500);
  // The SDK crashes if it is stopped while a flush is queued with setImmediate.
  while (process.getActiveResourcesInfo().includes("Immediate")) await sleep(1);
  await Pyroscope.stop();
}

main();
