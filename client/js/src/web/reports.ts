// Sends what a page reads and tracks. Events have ids, so a report is repeated until a node takes it.

import type { EvaluationContext } from '@openfeature/web-sdk';
import { backoffMs, HttpError, type Nodes, warn } from './nodes.js';
import type { Store } from './store.js';

const GATHER_MS = 1000;
/** How long counts wait for an event to travel with. */
const COUNTS_MS = 60_000;
const TIMEOUT_MS = 10_000;
/** A browser keeps only 64 KiB of requests alive after a tab has closed. */
const ITEMS_MAX = 200;
const KEEPALIVE_LEN_MAX = 60_000;
const UNSENT_MAX = 50;
const AGE_MAX_MS = 86_400_000;
/** The same report would be refused again. */
const FINAL_STATUSES = [400, 413, 422];

/** The unsent reports of each page, as JSON. */
type Entries = Record<string, string | undefined>;

type PageEvent =
  | { flag: string; variant: string }
  | { metric: string; value?: number; attributes?: Record<string, unknown> };

interface ReportResult {
  rejected: { id: string; detail: string }[];
  outcome_attributes?: string[];
}

interface Count {
  flag: string;
  result: 'variant' | 'default' | 'not_found' | 'wrong_type';
  name?: string;
  /** The default in the code, for a boolean read. */
  default?: boolean;
}

/** The first read of a flag's variant in a context. */
export interface Read {
  context: EvaluationContext;
  flag: string;
  variant: string;
  experiment?: string;
  version: number;
  at: number;
}

interface Report {
  context: EvaluationContext;
  events: (PageEvent & { id: string; at: number })[];
  earlierReads?: (Read & { id: string })[];
  counts: Record<string, Count & { count: number }>;
}

function itemCount({ events, earlierReads = [], counts }: Report): number {
  return events.length + earlierReads.length + Object.keys(counts).length;
}

function withAge<T extends { at: number }>({ at, ...event }: T) {
  return { ...event, ago_ms: Math.max(0, Date.now() - at) };
}

function hasAttributes({ events }: Report): boolean {
  return events.some((event) => 'metric' in event && event.attributes);
}

/** An outcome with only the attributes that the node stores. */
function disclosed<T extends PageEvent>(event: T, names: string[]): T {
  if (!('metric' in event) || !event.attributes) return event;
  const kept = Object.entries(event.attributes).filter(([name]) => names.includes(name));
  return { ...event, attributes: kept.length > 0 ? Object.fromEntries(kept) : undefined };
}

/** The text itself if a node takes it as an id, or else a 64-bit hash. Ids must be the same in every release. */
function toId(text: string): string {
  if (/^[\w.:-]{1,64}$/.test(text)) return text;
  return [0x85ebca6b, 0xc2b2ae35]
    .map((factor) => {
      let hash = 1;
      for (const char of text)
        hash = Math.imul(hash ^ (hash >>> 15) ^ char.codePointAt(0)!, factor);
      return hash >>> 0;
    })
    .join('-');
}

export class Reports {
  readonly #nodes: Nodes;
  readonly #store: Store<Entries>;
  /** The report that still grows. */
  #open?: Report;
  /** Reports that no node has taken, and whether each is in flight. */
  readonly #unsent = new Map<Report, boolean>();
  /** React Native has no `crypto`. */
  readonly #id = [Date.now(), Math.random(), Math.random()]
    .map((part) => part.toString(36).slice(2))
    .join('-');
  /** The attributes that outcomes keep, as a node last told this page. */
  #attributeNames?: string[];
  #asking?: Promise<unknown>;
  #events = 0;
  #failures = 0;
  #timer?: ReturnType<typeof setTimeout>;
  #dueAt = Infinity;

  constructor(nodes: Nodes, store: Store<Entries>) {
    this.#nodes = nodes;
    this.#store = store;
  }

  event(context: EvaluationContext, event: PageEvent, id?: string): void {
    this.#report(context).events.push({
      ...event,
      id: toId(id || `${this.#id}-${this.#events++}`),
      at: Date.now(),
    });
    // A click on a link leaves no time to ask later.
    if ('metric' in event && event.attributes && !this.#attributeNames) void this.#ask(context);
    this.#sendWithin(GATHER_MS);
  }

  earlierRead(context: EvaluationContext, read: Read): void {
    const id = toId(JSON.stringify([context.targetingKey, read]));
    const reads = (this.#report(context).earlierReads ??= []);
    if (!reads.some((one) => one.id === id)) reads.push({ ...read, id });
    this.#sendWithin(GATHER_MS);
  }

  count(context: EvaluationContext, count: Count): void {
    const key = `${count.flag} ${count.result} ${count.name} ${count.default}`;
    const { counts } = this.#open?.counts[key] ? this.#open : this.#report(context);
    (counts[key] ??= { ...count, count: 0 }).count++;
    this.#sendWithin(COUNTS_MS);
  }

  /** Sends everything now. The requests outlive the tab. */
  async #flush(isClosing = false): Promise<void> {
    clearTimeout(this.#timer);
    this.#dueAt = Infinity;
    this.#seal();
    const withAttributes = [...this.#unsent.keys()].find(hasAttributes);
    if (withAttributes && !isClosing) await this.#ask(withAttributes.context);
    const waiting = [...this.#unsent].filter(([, isInFlight]) => !isInFlight);
    await Promise.all(waiting.map(([report]) => this.#send(report)));
  }

  /** The tab may be about to close. The next page of this origin repeats outcomes and earlier reads, and during an outage all events. */
  async leave(isOutage: boolean, isClosing: boolean): Promise<void> {
    const sent = this.#flush(isClosing);
    const isKept = ({ events, earlierReads }: Report) =>
      isOutage || this.#failures > 0 || earlierReads || events.some((event) => 'metric' in event);
    const reports = [...this.#unsent.keys()].filter(isKept);
    this.#withStorage((storage) => this.#keep(storage, reports));
    await sent;
  }

  #keep(storage: Entries, reports: Report[]): void {
    if (reports.length > 0)
      storage[`${this.#nodes.name}:${this.#id}`] = JSON.stringify(
        reports.map((report) => ({ ...report, counts: {} })),
      );
  }

  /** Takes over what earlier pages have left. Another token may be another application's, so its reads must be of known flags. */
  resume(knownFlags: Map<string, unknown>): void {
    const isKnown = ({ events }: Report) =>
      events.every((event) => 'metric' in event || knownFlags.has(event.flag));
    this.#withStorage((storage) => {
      for (const key of Object.keys(storage)) {
        if (!this.#nodes.owns(key) || key.endsWith(this.#id)) continue;
        const stored = storage[key];
        // First, so that a damaged entry fails only once.
        delete storage[key];
        const reports = JSON.parse(stored ?? '[]') as Report[];
        if (key.startsWith(`${this.#nodes.name}:`) || reports.every(isKnown))
          for (const report of reports) this.#queue(report);
        else storage[key] = stored;
        // They stay stored until a node has them, because this page may be killed.
        this.#keep(storage, [...this.#unsent.keys()]);
        this.#sendWithin(GATHER_MS);
      }
    });
  }

  #report(context: EvaluationContext): Report {
    const open = this.#open;
    if (open && (open.context !== context || itemCount(open) >= ITEMS_MAX)) this.#seal();
    return (this.#open ??= { context, events: [], counts: {} });
  }

  #seal(): void {
    if (this.#open) this.#queue(this.#open);
    this.#open = undefined;
  }

  #queue(report: Report): void {
    if (this.#unsent.size < UNSENT_MAX) this.#unsent.set(report, false);
    else warn(`dropped ${report.events.length} events: too many are waiting for a node`);
  }

  #sendWithin(ms: number): void {
    // During an outage, events gather in one report while earlier ones wait.
    const dueAt =
      Date.now() +
      Math.max(ms, this.#failures > 0 ? backoffMs(this.#failures) * this.#unsent.size : 0);
    if (dueAt >= this.#dueAt) return;
    clearTimeout(this.#timer);
    this.#dueAt = dueAt;
    this.#timer = setTimeout(() => void this.#flush(), dueAt - Date.now());
  }

  /** Asks with an empty report which attributes outcomes keep. The report that follows tells of a failure. */
  #ask(context: EvaluationContext): Promise<unknown> {
    return (this.#asking ??= this.#post(JSON.stringify({ context, events: [], counts: [] }))
      .catch(() => undefined)
      .finally(() => (this.#asking = undefined)));
  }

  async #post(body: string): Promise<ReportResult> {
    const keepalive = body.length < KEEPALIVE_LEN_MAX;
    const response = await this.#nodes.post<ReportResult>('page-reports', TIMEOUT_MS, {
      body,
      keepalive,
    });
    const names = response.body!.outcome_attributes ?? [];
    if (String(names) !== String(this.#namesToSend()))
      this.#withStorage((storage) => (storage[this.#namesKey] = JSON.stringify(names)));
    this.#attributeNames = names;
    return response.body!;
  }

  get #namesKey(): string {
    return `attributes:${this.#nodes.name}`;
  }

  /** A page that closes before its first response has only what an earlier page was told. */
  #namesToSend(): string[] {
    let names = this.#attributeNames;
    if (!names)
      this.#withStorage(
        (storage) => (names = JSON.parse(storage[this.#namesKey] ?? '[]') as string[]),
      );
    return names ?? [];
  }

  async #send(report: Report): Promise<void> {
    this.#unsent.set(report, true);
    const names = hasAttributes(report) ? this.#namesToSend() : [];
    const events = report.events.map((event) => withAge(disclosed(event, names)));
    const body = JSON.stringify({
      context: report.context,
      events,
      earlier_reads: report.earlierReads?.map(withAge),
      counts: Object.values(report.counts),
    });
    try {
      const { rejected } = await this.#post(body);
      for (const { id, detail } of rejected)
        warn(
          `not recorded: ${JSON.stringify(events.find((event) => event.id === id) ?? id)}: ${detail}`,
        );
      this.#failures = 0;
    } catch (error) {
      const isFinal = error instanceof HttpError && FINAL_STATUSES.includes(error.status);
      if (!isFinal && events.every(({ ago_ms }) => ago_ms < AGE_MAX_MS))
        return this.#retry(report, error);
      warn(`dropped ${events.length} events: ${(error as Error).message}`);
    }
    this.#unsent.delete(report);
    if (this.#unsent.size === 0)
      this.#withStorage((storage) => delete storage[`${this.#nodes.name}:${this.#id}`]);
  }

  #retry(report: Report, error: unknown): void {
    // Counts have no ids, and a request without a response may have arrived. A count of 0 still marks the flag as used.
    if (!(error instanceof HttpError))
      for (const entry of Object.values(report.counts)) entry.count = 0;
    this.#unsent.set(report, false);
    this.#failures++;
    this.#sendWithin(GATHER_MS);
  }

  #withStorage(use: (storage: Entries) => void): void {
    try {
      // A page that closes cannot wait for the application's storage.
      if ('document' in globalThis) use(localStorage);
      else void this.#store.use(use);
    } catch {
      // Storage is blocked or full, so events last only as long as the page.
    }
  }
}
