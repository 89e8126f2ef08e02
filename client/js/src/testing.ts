import { Client } from './client.js';
import type { Reply } from './core.js';
import { stringify } from './numbers.js';
import type { JsonValue, Options } from './types.js';

/** A JSON value in which integers can be bigints. */
export type FlagValue = JsonValue | bigint | FlagValue[] | { [name: string]: FlagValue };

export interface Exposure {
  flag: string;
  subjectKey: string;
  variant: string;
}

export interface Outcome {
  metric: string;
  subjectKey: string;
  value?: number;
  /** As text. */
  attributes?: Record<string, string>;
}

/** A `Client` for application tests. It evaluates real snapshots of flags that are set from code, and connects to nothing. */
export class TestClient extends Client {
  readonly #exposures: Exposure[] = [];
  readonly #outcomes: Outcome[] = [];
  /** The JSON of each flag. */
  #flags = new Map<string, string>();
  #stale = false;

  constructor(
    flags: Record<string, FlagValue> = {},
    options: Pick<Options, 'stalePolicy' | 'exposures' | 'exposureCapacity' | 'logger'> = {},
  ) {
    super(null, options);
    this.onReply((reply) => this.#collect(reply));
    this.#publish(this.#flags);
    for (const [flag, value] of Object.entries(flags)) this.set(flag, value);
  }

  /** Replaces a flag. `subjects` gives other values by subject key, and with `track` evaluations record exposures. */
  set(
    flag: string,
    value: FlagValue,
    {
      subjects = {},
      track = false,
    }: { subjects?: Record<string, FlagValue>; track?: boolean } = {},
  ): this {
    const definition = stringify({
      value,
      bySubject: subjects,
      track,
      changedAt: (this.version ?? 0) + 1,
    });
    return this.#publish(new Map(this.#flags).set(flag, definition));
  }

  remove(flag: string): this {
    return this.#publish(new Map([...this.#flags].filter(([key]) => key !== flag)));
  }

  setStale(stale: boolean): this {
    this.#stale = stale;
    return this.#publish(this.#flags);
  }

  get exposures(): Exposure[] {
    this.status();
    return [...this.#exposures];
  }

  get outcomes(): Outcome[] {
    this.status();
    return [...this.#outcomes];
  }

  #collect(reply: Reply): void {
    for (const event of reply.events ?? []) {
      const subjectKey = event.subject_key;
      if ('flag' in event)
        this.#exposures.push({ flag: event.flag, subjectKey, variant: event.variant });
      else
        this.#outcomes.push({
          metric: event.metric,
          subjectKey,
          ...('value' in event && { value: event.value }),
          ...('attributes' in event && { attributes: event.attributes }),
        });
    }
  }

  #publish(flags: Map<string, string>): this {
    const before = this.#flags;
    this.#flags = flags;
    try {
      const entries = [...flags].map(([flag, json]) => `${JSON.stringify(flag)}: ${json}`);
      this.send(
        `{"op": "setFlags", "flags": {${entries.join()}}, "version": ${(this.version ?? 0) + 1}, "stale": ${this.#stale}}`,
      );
    } catch (error) {
      this.#flags = before;
      throw error;
    }
    return this;
  }
}
