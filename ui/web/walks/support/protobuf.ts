// Encodes and reads the protobuf messages of the walks.

export type ProtobufField = [number: number, value: number | bigint | Buffer];

export function encodeVarint(value: number | bigint): Buffer {
  const bytes: number[] = [];
  let rest = BigInt(value);
  for (; rest >= 128n; rest >>= 7n) bytes.push(Number(rest & 127n) | 128);
  return Buffer.from([...bytes, Number(rest)]);
}

export function encodeMessage(...fields: ProtobufField[]): Buffer {
  const parts = fields.flatMap(([number, value]) =>
    Buffer.isBuffer(value)
      ? [encodeVarint(number * 8 + 2), encodeVarint(value.length), value]
      : [encodeVarint(number * 8), encodeVarint(value)],
  );
  return Buffer.concat(parts);
}

/** Returns a length-delimited field of a message that has no fixed-width fields, or an empty buffer. */
export function readField(message: Buffer, number: number): Buffer {
  let offset = 0;
  function readVarint(): number {
    const byte = message.readUInt8(offset++);
    return byte < 128 ? byte : byte - 128 + 128 * readVarint();
  }
  while (offset < message.length) {
    const [tag, value] = [readVarint(), readVarint()];
    if (tag === number * 8 + 2) return message.subarray(offset, offset + value);
    if (tag % 8 === 2) offset += value;
  }
  return Buffer.alloc(0);
}
