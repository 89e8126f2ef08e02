/** The WebAssembly module, written by build.mjs. */
export const base64: string;
