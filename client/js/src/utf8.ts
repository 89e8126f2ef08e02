// UTF-8 for every runtime: edge runtimes have no Buffer, and jest's jsdom has no TextEncoder.

const encoder = typeof TextEncoder === 'function' ? new TextEncoder() : undefined;
const decoder =
  typeof TextDecoder === 'function' ? new TextDecoder('utf-8', { ignoreBOM: true }) : undefined;

function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** A lone surrogate becomes U+FFFD. */
export function encode(text: string): Uint8Array {
  return encoder ? encoder.encode(text) : Buffer.from(text);
}

/** Returns the number of bytes written. */
export function encodeInto(text: string, bytes: Uint8Array): number {
  return encoder ? encoder.encodeInto(text, bytes).written : bufferOf(bytes).write(text);
}

/** Invalid bytes become U+FFFD. */
export function decode(bytes: Uint8Array): string {
  return decoder ? decoder.decode(bytes) : bufferOf(bytes).toString();
}

/** Returns undefined if the bytes are not UTF-8. */
export function decodeStrictly(bytes: Uint8Array): string | undefined {
  const text = decode(bytes);
  if (!text.includes('\ufffd')) return text;
  const again = encode(text);
  return again.length === bytes.length && again.every((byte, n) => byte === bytes[n])
    ? text
    : undefined;
}
