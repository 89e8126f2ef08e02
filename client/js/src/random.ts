import { crypto, fs } from './node.js';

/**
 * Random bytes from the operating system. `crypto` has a generator inside the process, which repeats itself in every copy of a
 * memory image, so it is only the fallback.
 */
export function systemRandom(length: number): number[] {
  const bytes = crypto.randomBytes(length);
  try {
    const device = fs.openSync('/dev/urandom', 'r');
    try {
      fs.readSync(device, bytes);
    } finally {
      fs.closeSync(device);
    }
  } catch {
    // Windows has no such device, and a sandbox can deny access to it.
  }
  return [...bytes];
}
