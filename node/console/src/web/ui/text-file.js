// @ts-check
// The text of an uploaded file.

/**
 * Decodes UTF-8, or UTF-16 if a byte order mark says so, as the CLI does.
 * @param {File} file
 * @returns {Promise<string>}
 */
export async function readText(file) {
  const bytes = new Uint8Array(await file.arrayBuffer());
  let encoding = 'utf-8';
  if (bytes[0] === 0xff && bytes[1] === 0xfe) encoding = 'utf-16le';
  if (bytes[0] === 0xfe && bytes[1] === 0xff) encoding = 'utf-16be';
  const message = `${file.name} has an invalid text encoding; save it as UTF-8.`;
  let text;
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw new Error(message);
  }
  // A NUL means UTF-16 without a mark, UTF-32 or binary data.
  if (text.includes('\0')) throw new Error(message);
  return text;
}
