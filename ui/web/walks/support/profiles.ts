// Sends CPU profiles in the pprof format, as a Pyroscope SDK does.

import { encodeMessage, encodeVarint, type ProtobufField } from "./protobuf";
import { post, type WriteTarget } from "./telemetry";

/** A stack with its outermost function first. Every function is at line 7 of `/app/main.py`. */
export type TestSample = [stack: string[], cpuMs: number, spanId?: string];

/** The ID of a function and of its location is the index of its name in the string table. */
function encodePprof(timeMs: number, samples: readonly TestSample[]): Buffer {
  const strings = [""];
  const intern = (text: string): number =>
    strings.includes(text) ? strings.indexOf(text) : strings.push(text) - 1;
  const pair = (first: string, second: string): Buffer =>
    encodeMessage([1, intern(first)], [2, intern(second)]);
  const fields: ProtobufField[] = [[1, pair("cpu", "nanoseconds")]];
  for (const [stack, cpuMs, spanId] of samples) {
    const locations = Buffer.concat(stack.toReversed().map((name) => encodeVarint(intern(name))));
    const labels: ProtobufField[] = spanId ? [[3, pair("span_id", spanId)]] : [];
    fields.push([2, encodeMessage([1, locations], [2, encodeVarint(cpuMs * 1e6)], ...labels)]);
  }
  for (const id of new Set(samples.flatMap(([stack]) => stack.map(intern)))) {
    fields.push([4, encodeMessage([1, id], [4, encodeMessage([1, id], [2, 7])])]);
    fields.push([5, encodeMessage([1, id], [2, id], [4, intern("/app/main.py")])]);
  }
  fields.push([9, BigInt(timeMs) * 1_000_000n], [10, 1e10], [11, pair("cpu", "nanoseconds")], [12, 1e7]);
  return encodeMessage(...fields, ...strings.map((text): ProtobufField => [6, Buffer.from(text)]));
}

export function sendProfile(
  target: WriteTarget,
  labels: Record<string, string>,
  timeMs: number,
  samples: readonly TestSample[],
): Promise<void> {
  const series = {
    labels: Object.entries({ __name__: "process_cpu", ...labels }).map(([name, value]) => ({ name, value })),
    samples: [{ rawProfile: encodePprof(timeMs, samples).toString("base64") }],
  };
  return post(
    target,
    "/push.v1.PusherService/Push",
    "application/json",
    JSON.stringify({ series: [series] }),
  );
}
