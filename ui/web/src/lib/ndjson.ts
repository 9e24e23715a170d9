// Reads newline-delimited JSON as it arrives.

/**
 * Yields the objects that each chunk of `body` completes, and discards an incomplete last line. Leaving the loop
 * cancels the body.
 */
export async function* readNdjson<T>(body: Response["body"]): AsyncGenerator<T[]> {
  if (!body) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let incomplete = "";
  try {
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const lines = chunk.value.split("\n");
      lines[0] = incomplete + lines[0];
      incomplete = lines.pop() ?? "";
      yield lines.map((line) => JSON.parse(line));
    }
  } finally {
    // Canceling a broken stream fails with the error that the caller already receives.
    reader.cancel().catch(() => undefined);
  }
}
