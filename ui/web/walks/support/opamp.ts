// A minimal OpAMP client that polls over HTTP.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { encodeMessage, type ProtobufField, readField } from "./protobuf";
import type { WriteTarget } from "./telemetry";

/** ReportsStatus, AcceptsRemoteConfig and ReportsRemoteConfig. */
const CAPABILITIES = 0x1003;
const [APPLIED, FAILED] = [1, 3];

export class TestAgent {
  /** The body of the configuration that the agent applied last. */
  config = "";
  private readonly uid = randomBytes(16);
  private sequence = 0;
  private status = encodeMessage();

  constructor(
    private readonly target: WriteTarget,
    private readonly attributes: Record<string, string>,
  ) {}

  /** Polls once and reports the result. A configuration that contains `invalid` fails. */
  async sync(): Promise<void> {
    const offer = readField(await this.report(), 3);
    if (offer.length === 0) return;
    // The fields are the file map, its first entry, the entry's file and the file's body.
    const body = String([1, 1, 2, 1].reduce(readField, offer));
    const error = body.includes("invalid") ? "unknown log level" : "";
    if (!error) this.config = body;
    this.status = encodeMessage(
      [1, readField(offer, 2)],
      [2, error ? FAILED : APPLIED],
      [3, Buffer.from(error)],
    );
    await this.report();
  }

  private async report(): Promise<Buffer> {
    const description = Object.entries(this.attributes).map(
      ([key, value]): ProtobufField => [
        1,
        encodeMessage([1, Buffer.from(key)], [2, encodeMessage([1, Buffer.from(value)])]),
      ],
    );
    const message = encodeMessage(
      [1, this.uid],
      [2, this.sequence++],
      [3, encodeMessage(...description)],
      [4, CAPABILITIES],
      [7, this.status],
    );
    const response = await fetch(`${this.target.url}/v1/opamp`, {
      method: "POST",
      headers: { ...this.target.headers, "Content-Type": "application/x-protobuf" },
      body: new Uint8Array(message),
    });
    assert.equal(response.status, 200);
    return Buffer.from(await response.arrayBuffer());
  }
}
