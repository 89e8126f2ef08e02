/** Smaller differences between the two clocks are rounding. They add up until they count. */
const JUMP_MIN_MS = 5;

/**
 * A monotonic clock that counts suspend. The runtime's own stops during suspend, or in a frozen sandbox, while the wall clock goes on, so
 * every forward jump of the wall clock counts as elapsed time. Setting the wall clock can make a snapshot look older, never younger.
 */
export class Clock {
  /** The wall clock at the last `now()`. */
  unixMs = 0;
  #offset: number;
  #suspended = 0;
  #last = 0;
  // Captured, so that fake timers in an application's tests do not affect freshness.
  readonly #monotonic: () => number;
  readonly #wall = Date.now;

  constructor(performance: { now(): number }) {
    this.#monotonic = performance.now.bind(performance);
    this.#offset = this.#wall() - this.#monotonic();
  }

  now(): number {
    this.unixMs = this.#wall();
    const monotonic = this.#monotonic();
    if (Math.abs(this.unixMs - monotonic - this.#offset) > JUMP_MIN_MS) this.#measure();
    return (this.#last = monotonic + this.#suspended);
  }

  /** An upper bound on `now()` at half the cost: while the wall clock shows the same millisecond, less than one has passed. */
  atLatest(): number {
    return this.#wall() === this.unixMs ? this.#last + 1 : this.now();
  }

  /** Reads both clocks again, because a pause between two readings also looks like a jump. */
  #measure(): void {
    let offset = this.#offset;
    for (let tries = 0; tries < 10; tries++) {
      const before = this.#monotonic();
      offset = this.#wall() - before;
      if (this.#monotonic() - before < 1) break;
    }
    if (Math.abs(offset - this.#offset) <= JUMP_MIN_MS) return;
    this.#suspended += Math.max(0, offset - this.#offset);
    this.#offset = offset;
  }
}

/** For a test client, whose freshness is set by the test. Only the time of day advances. */
export class StoppedClock extends Clock {
  override now(): number {
    super.now();
    return 0;
  }

  override atLatest(): number {
    return this.now();
  }
}
