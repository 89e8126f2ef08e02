// `pennon/web`: OpenFeature providers for web pages. Nodes evaluate, so no rule reaches the page.

import {
  ErrorCode, type EvaluationContext, OpenFeatureEventEmitter, type Provider, ProviderEvents, type ResolutionDetails,
  type TrackingEventDetails,
} from '@openfeature/web-sdk';
import { Changes, type News } from './changes.js';
import { backoffMs, Nodes, warn } from './nodes.js';
import { Reports } from './reports.js';
import { asStale, detailsOf, failure, type FlagResult, type InitialFlags, Resolver, type ValueType } from './values.js';

export type { InitialFlags };

export interface WebOptions {
  /** The URL of a node or load balancer, or several to try in turn. */
  url: string | readonly string[];
  environment: string;
  /** A browser token. */
  token?: string;
  /** The parsed result of a server client's `browserFlags`. It is ignored unless it is for the context's `targetingKey`. */
  initial?: InitialFlags | null;
}

const TIMEOUT_MS = 4000;
/** How long a tab waits for news of the stream before it asks a node itself. */
const QUIET_MS = { visible: 10_000, hidden: 60_000 };
/** An announcement of a known version is followed if the values are this old, because rules on `$now` change by themselves. */
const REPEAT_MS = 30_000;

type State = ProviderEvents.Ready | ProviderEvents.Stale | ProviderEvents.Error;

/** Follows the flags of one context, and reports what the page reads and tracks. */
export class PennonWebProvider extends Resolver implements Provider {
  readonly events = new OpenFeatureEventEmitter();
  readonly #nodes: Nodes;
  readonly #reports: Reports;
  #changes?: Changes;
  #context: EvaluationContext = {};
  #flags = new Map<string, FlagResult>();
  /** Whether the flags are all those of the context. */
  #isComplete = false;
  /** Whether the flags are those of the subject's earlier context. */
  #isInterim = false;
  #fetchedAt = 0;
  /** The highest version that was received or announced. No node may answer with a lower one. */
  #version = 0;
  #failures = 0;
  #error = '';
  /** What the SDK believes; undefined while it waits for a promise of this provider. */
  #told?: State;
  #isSettling = false;
  #refreshing?: Promise<void>;
  /** Whether the request in flight may miss something. */
  #isOutdated = false;
  #timer?: ReturnType<typeof setTimeout>;
  /** The exposures and warnings that this context has had. */
  readonly #seen = new Set<string>();

  constructor(private readonly options: WebOptions) {
    super();
    if (typeof options.url !== 'string' && !options.url?.length) throw new TypeError('the option url is required');
    if (!options.environment) throw new TypeError('the option environment is required');
    if (/^pn_(?!browser_)/.test(options.token ?? '')) throw new TypeError('every visitor can read the token, so it must be a browser token');
    this.#nodes = new Nodes(options.url, options.environment, options.token);
    this.#reports = new Reports(this.#nodes);
  }

  async initialize(context: EvaluationContext = {}): Promise<void> {
    if (typeof document === 'undefined') throw new Error('PennonWebProvider needs a browser; on a server, use PennonRenderProvider');
    this.#setContext(context);
    const { initial } = this.options;
    if (initial && !this.#fetchedAt && initial.subject_key === String(context.targetingKey ?? '')) this.#accept(initial.flags, initial.version);
    this.#changes = new Changes(this.#nodes, (news) => this.#onNews(news));
    this.#listen('addEventListener');
    this.#reports.resume();
    if (!document.hidden) this.#changes.join();
    const refreshed = this.#refresh();
    if (!this.#isComplete) await refreshed;
    this.#settle(this.#isComplete ? ProviderEvents.Ready : ProviderEvents.Error);
    if (!this.#isComplete) throw new Error(this.#error);
  }

  /** Resolves after a failure too: the SDK's bindings read again only then, and so drop the earlier context's values. */
  async onContextChange(_: EvaluationContext, context: EvaluationContext): Promise<void> {
    if (JSON.stringify(context) !== JSON.stringify(this.#context)) this.#setContext(context);
    this.#told = undefined;
    await this.#refresh();
    this.#settle(ProviderEvents.Ready);
  }

  async onClose(): Promise<void> {
    if (!this.#changes) return;
    this.#changes.close();
    this.#changes = this.#told = undefined;
    clearTimeout(this.#timer);
    this.#listen('removeEventListener');
    await this.#reports.leave(this.#failures > 0);
  }

  track(metric: string, _: EvaluationContext, details?: TrackingEventDetails): void {
    const value = details?.value;
    if (!this.#context.targetingKey && this.#isNew(' track')) warn('outcomes need a targetingKey in the context');
    if (value === undefined || Number.isFinite(value)) this.#reports.event(this.#context, { metric, value });
    else warn(`not recorded: the value of ${metric} is not a finite number`);
  }

  protected resolve<T>(type: ValueType, flag: string, defaultValue: T): ResolutionDetails<T> {
    const held = this.#flags.get(flag);
    if (!held && !this.#isComplete) return failure(ErrorCode.PROVIDER_NOT_READY, flag, defaultValue);
    const found = held && this.#failures > 0 ? asStale(held) : held;
    const details = detailsOf(found, type, flag, defaultValue);
    const { errorCode, variant, flagMetadata } = details;
    if (errorCode) {
      this.#reports.count(this.#context, { flag, result: found ? 'wrong_type' : 'not_found' });
      if (this.#isNew(flag)) warn(`${details.errorMessage}, so the default in the code applies`);
      return details;
    }
    if (details.reason === 'SPLIT' && !this.#context.targetingKey && this.#isNew(' split')) warn(`${flag} splits visitors, but the context has no targetingKey`);
    const isServed = found?.value !== undefined;
    this.#reports.count(this.#context, isServed ? { flag, result: 'variant', name: variant } : { flag, result: 'default' });
    // A variant of null is an exposure, but the default that replaces a stale value is not.
    const isSeen = isServed || !(details.reason === 'STALE' && flagMetadata?.on_stale);
    if (variant && isSeen && !this.#isInterim && this.#isNew(`${flag} ${variant} ${flagMetadata?.version}`)) this.#reports.event(this.#context, { flag, variant });
    return { ...details, flagMetadata: { ...flagMetadata, flagSetId: this.options.environment } };
  }

  #isNew(key: string): boolean {
    return !this.#seen.has(key) && Boolean(this.#seen.add(key));
  }

  #setContext(context: EvaluationContext): void {
    const isSameSubject = Boolean(context.targetingKey) && context.targetingKey === this.#context.targetingKey;
    this.#context = JSON.parse(JSON.stringify(context)) as EvaluationContext;
    // A subject keeps its values until the first attempt has ended, so that a new attribute causes no flicker.
    this.#isInterim = true;
    if (!isSameSubject) this.#dropInterim();
    this.#seen.clear();
  }

  #dropInterim(): void {
    if (!this.#isInterim) return;
    // These results are the same for everyone, so a kill switch holds while the others are unknown.
    this.#flags = new Map([...this.#flags].filter(([, { reason }]) => reason === 'DISABLED' || reason === 'STATIC'));
    this.#isComplete = this.#isInterim = false;
  }

  #listen(method: 'addEventListener' | 'removeEventListener'): void {
    // `visibilitychange` bubbles to the window.
    for (const name of ['visibilitychange', 'pagehide', 'pageshow', 'online']) window[method](name, this.#onPageEvent);
  }

  readonly #onPageEvent = (event: Event): void => {
    if (event.type === 'pagehide' || (document.hidden && event.type === 'visibilitychange')) {
      this.#changes?.leave();
      void this.#reports.leave(this.#failures > 0 || !navigator.onLine);
    } else if (event.type !== 'pageshow' || (event as PageTransitionEvent).persisted) {
      if (!document.hidden) this.#changes?.join();
      void this.#refresh();
    }
  };

  #onNews(news: News): void {
    const isNewer = typeof news === 'number' && news > this.#version;
    if (isNewer) this.#version = news;
    // After a failure the next attempt is scheduled, unless a node has something new.
    if (this.#failures > 0 && !isNewer) return;
    const isRepeated = typeof news === 'number' && !this.#refreshing && Date.now() - this.#fetchedAt > REPEAT_MS;
    if (isNewer || isRepeated || news === 'ended') void this.#refresh();
    else this.#schedule();
  }

  /** Resolves when a request that began after this call has ended. */
  #refresh(): Promise<void> {
    this.#isOutdated = true;
    return (this.#refreshing ??= this.#fetchUntilCurrent());
  }

  async #fetchUntilCurrent(): Promise<void> {
    for (let untried = this.#nodes.count; this.#isOutdated && this.#changes;) {
      this.#isOutdated = false;
      const error = await this.#fetch().catch((why: Error) => `cannot get flags: ${why.message}`);
      if (error && --untried > 0) this.#isOutdated = true;
      else this.#noteResult(error);
    }
    this.#refreshing = undefined;
    this.#schedule();
  }

  /** Returns why the values are not fresh, if they are not. */
  async #fetch(): Promise<string | undefined> {
    const context = this.#context;
    const response = await this.#nodes.fetch('ofrep/v1/evaluate/flags', {
      method: 'POST',
      body: JSON.stringify({ context }),
      headers: { 'pennon-min-version': String(this.#version) },
      // The limit grows, so that a slow link gets through in the end.
      signal: AbortSignal.timeout(TIMEOUT_MS * Math.min(1 + this.#failures / 2, 4)),
    });
    const { flags } = (await response.json()) as { flags: FlagResult[] };
    if (context !== this.#context) return undefined;
    this.#accept(flags, Number(response.headers.get('pennon-version')));
    this.#fetchedAt = Date.now();
    if (!flags.some(({ reason }) => reason === 'STALE')) return undefined;
    this.#nodes.skip();
    return 'the node has no contact with a quorum';
  }

  #accept(flags: FlagResult[], version: number): void {
    const before = this.#flags;
    this.#flags = new Map(flags.map((one) => [one.key, one]));
    this.#version = Math.max(this.#version, version);
    this.#isComplete = true;
    this.#isInterim = false;
    const keys = new Set([...before.keys(), ...this.#flags.keys()]);
    this.#announce([...keys].filter((key) => JSON.stringify(before.get(key)) !== JSON.stringify(this.#flags.get(key))));
  }

  #noteResult(error?: string): void {
    this.#dropInterim();
    const hasTurned = Boolean(error) !== this.#failures > 0;
    if (error && error !== this.#error) warn(error);
    this.#error = error ?? '';
    this.#failures = error ? this.#failures + 1 : 0;
    this.#tellState();
    // Every reason has changed, and so has the value of a flag that must not be served while stale.
    if (hasTurned) this.#announce([...this.#flags.keys()]);
  }

  #announce(flagsChanged: string[]): void {
    if (this.#told && flagsChanged.length > 0) this.events.emit(ProviderEvents.ConfigurationChanged, { flagsChanged });
  }

  /** The SDK sets this state when the provider's promise settles, so a correction comes in a later task. */
  #settle(state: State): void {
    this.#told = state;
    this.#isSettling = true;
    setTimeout(() => {
      this.#isSettling = false;
      this.#tellState();
    });
  }

  #tellState(): void {
    const failed = this.#isComplete ? ProviderEvents.Stale : ProviderEvents.Error;
    const state = this.#failures > 0 ? failed : ProviderEvents.Ready;
    if (!this.#told || this.#isSettling || this.#told === state) return;
    this.#told = state;
    this.events.emit(state, { message: this.#error });
  }

  #schedule(): void {
    clearTimeout(this.#timer);
    const ms = this.#failures > 0 && !document.hidden ? backoffMs(this.#failures) : QUIET_MS[document.visibilityState];
    if (this.#changes) this.#timer = setTimeout(() => void this.#refresh(), ms);
  }
}

/** For rendering on a server. It serves the flags of the current request, makes no request and records nothing. */
export class PennonRenderProvider extends Resolver implements Provider {
  /** `current` is called at each read, and typically asks an `AsyncLocalStorage`. */
  constructor(private readonly current: () => InitialFlags | null | undefined) {
    super();
  }

  protected resolve<T>(type: ValueType, flag: string, defaultValue: T): ResolutionDetails<T> {
    const flags = this.current()?.flags;
    if (!flags) return failure(ErrorCode.PROVIDER_NOT_READY, flag, defaultValue);
    return detailsOf(flags.find(({ key }) => key === flag), type, flag, defaultValue);
  }
}
