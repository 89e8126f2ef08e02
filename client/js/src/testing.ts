import { Client } from './client.js';
import type { Reply } from './core.js';
import { fs } from './node.js';
import { parse, stringify } from './numbers.js';
import type { JsonValue, Options } from './types.js';
import type { Attribute } from './values.js';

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
  /** As text. */
  id?: string;
}

/** One read of one flag. */
export interface Read {
  flag: string;
  subjectKey: string;
  /** As rules see them. Nested ones have dotted names, and only integers beyond 2^53 are bigints. */
  attributes: Record<string, Attribute>;
}

export interface TestOptions extends Pick<
  Options,
  'stalePolicy' | 'exposures' | 'exposureCapacity' | 'logger'
> {
  /** The path of flags and rules to start from, in any form that `bootstrap` takes. A flag that is set from code replaces the file's. */
  snapshotFile?: string;
}

/** A `Client` for application tests. It evaluates real snapshots of flags that are set from code, and connects to nothing. */
export class TestClient extends Client {
  readonly #exposures: Exposure[] = [];
  readonly #outcomes: Outcome[] = [];
  /** The JSON of each flag. */
  #flags = new Map<string, string>();
  readonly #removed = new Set<string>();
  #stale = false;

  constructor(
    flags: Record<string, FlagValue> = {},
    { snapshotFile, ...options }: TestOptions = {},
  ) {
    super(null, options);
    this.onReply((reply) => this.#collect(reply));
    if (snapshotFile !== undefined) this.#load(snapshotFile);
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
    this.#removed.add(flag);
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

  /** The latest 10,000 reads of single flags, oldest first. */
  get reads(): Read[] {
    const { reads = '[]' } = this.send({ op: 'reads' });
    const listed = parse(reads) as (Omit<Read, 'subjectKey'> & { subject_key: string })[];
    return listed.map(({ flag, subject_key, attributes }) => ({
      flag,
      subjectKey: subject_key,
      attributes,
    }));
  }

  #load(file: string): void {
    const bytes = fs.readFileSync(file);
    try {
      this.send({ op: 'loadSnapshot' }, bytes);
    } catch (error) {
      throw new TypeError(`${file}: ${(error as Error).message}`, { cause: error });
    }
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
          ...('id' in event && { id: event.id }),
        });
    }
  }

  #publish(flags: Map<string, string>): this {
    const before = this.#flags;
    this.#flags = flags;
    try {
      const entries = [...flags].map(([flag, json]) => `${JSON.stringify(flag)}: ${json}`);
      const removed = JSON.stringify([...this.#removed]);
      this.send(
        `{"op": "setFlags", "flags": {${entries.join()}}, "removed": ${removed}, "version": ${(this.version ?? 0) + 1}, "stale": ${this.#stale}}`,
      );
    } catch (error) {
      this.#flags = before;
      throw error;
    }
    return this;
  }
}
