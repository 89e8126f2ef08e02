// `pennon/web`: OpenFeature for web pages, workers and React Native. Nodes evaluate, so no rule reaches the page.

import {
  ErrorCode,
  type EvaluationContext,
  OpenFeatureEventEmitter,
  type JsonValue,
  type Provider,
  ProviderEvents,
  type ResolutionDetails,
  type TrackingEventDetails,
} from '@openfeature/web-sdk';
import { Changes, type News } from './changes.js';
import { plainContext } from './context.js';
import { Logins } from './logins.js';
import { backoffMs, Nodes, warn } from './nodes.js';
import { type Read, Reports } from './reports.js';
import { allSaved, Store, type WebStorage } from './store.js';
import {
  asStale,
  detailsOf,
  failure,
  type FlagResult,
  type InitialFlags,
  isForEveryone,
  type ValueType,
} from './values.js';

/** A node stores no other attribute of an outcome. */
function isScalar(value: unknown): boolean {
  if (typeof value === 'string') return value.length <= 1024;
  return typeof value === 'boolean' || Number.isFinite(value);
}

export { renderClient } from './render.js';
export type { InitialFlags, WebStorage };

export interface WebOptions {
  /** The URL of a node or load balancer, or several to try in turn. */
  url: string | readonly string[];
  environment: string;
  /** A browser token. */
  token?: string;
  /**
   * The parsed result of a server client's `browserFlags`. It is ignored unless it is for the context's `targetingKey`.
   * It serves the first render, and is never stored. After that render, newer values in `storage` replace it.
   */
  initial?: InitialFlags | null;
  /** Keeps the last values for a start during an outage, and the last reads for a login on a later page. */
  storage?: WebStorage;
  /** Asks a node at this interval, and opens no stream. */
  pollIntervalMs?: number;
  /** With false, no exposure is sent or stored until `setConsent(true)`. */
  consent?: boolean;
}

const TIMEOUT_MS = 4000;
/** How long a tab waits for news of the stream before it asks a node itself. */
const QUIET_VISIBLE_MS = 10_000;
const QUIET_HIDDEN_MS = 60_000;
/** An announcement of a known version is followed if the values are this old, because rules on `$now` change by themselves. */
const REPEAT_MS = 30_000;

type State = ProviderEvents.Ready | ProviderEvents.Stale | ProviderEvents.Error;

interface LastValues {
  /** As JSON. */
  context?: string;
  flags?: FlagResult[];
  version?: number;
}

const isHidden = (): boolean => Boolean(globalThis.document?.hidden);

/** Follows the flags of one context, and reports what the page reads and tracks. */
export class PennonWebProvider implements Provider {
  readonly metadata = { name: 'pennon' };
  readonly runsOn = 'client';
  readonly events = new OpenFeatureEventEmitter();
  readonly #nodes: Nodes;
  readonly #reports: Reports;
  readonly #logins: Logins;
  readonly #lastValues?: Store<LastValues>;
  readonly #changes?: Changes;
  #isOpen = false;
  #hasConsent: boolean;
  /** This subject's reads that wait for consent, by flag. */
  readonly #withheld = new Map<string, Read>();
  /** Calls of `track` that wait for the first context. */
  #early?: (() => void)[] = [];
  /** The last response that had a body. */
  #cached?: { etag: string | null; flags: FlagResult[] };
  #context: EvaluationContext = {};
  #flags = new Map<string, FlagResult>();
  #flagsVersion = 0;
  /** Whether the flags are all those of the context. */
  #isComplete = false;
  /** Whether the flags are those of the subject's earlier context. */
  #isInterim = false;
  /** Whether the provider started from `initial`, and no node has answered since. */
  #usesInitial = false;
  #fetchedAt = 0;
  /** The highest version that was received or announced. No node may answer with a lower one. */
  #version = 0;
  #failures = 0;
  #error = '';
  /** What the SDK believes; undefined while it waits for a promise of this provider. */
  #told?: State;
  #refreshing?: Promise<void>;
  /** Whether the request in flight may miss something. */
  #isOutdated = false;
  #timer?: ReturnType<typeof setTimeout>;
  /** The exposures and warnings that this context has had. */
  readonly #seen = new Set<string>();

  constructor(private readonly options: WebOptions) {
    const { url, environment, token, storage, pollIntervalMs } = options;
    if (typeof url !== 'string' && !url?.length) throw new TypeError('the option url is required');
    if (!environment) throw new TypeError('the option environment is required');
    if (/^pn_(?!browser_)/.test(token ?? ''))
      throw new TypeError('every visitor can read the token, so it must be a browser token');
    if (pollIntervalMs !== undefined && !(pollIntervalMs >= 1000 && pollIntervalMs < 2 ** 31))
      throw new TypeError('pollIntervalMs must be 1000 to 2147483647');
    this.#hasConsent = options.consent ?? true;
    this.#nodes = new Nodes(url, environment, token);
    this.#reports = new Reports(this.#nodes, new Store(`pennon:${environment}/unsent`, storage));
    this.#logins = new Logins(new Store(`pennon:${environment}/reads`, storage), this.#reports);
    // Only a node knows whether two tokens have the same application, so each token has its own values.
    if (storage)
      this.#lastValues = new Store(
        `pennon:${environment}:${token?.slice(-8) ?? ''}/values`,
        storage,
      );
    // React Native has no channels, and its `fetch` cannot stream.
    if (!pollIntervalMs && 'BroadcastChannel' in globalThis)
      this.#changes = new Changes(this.#nodes, (news) => this.#onNews(news));
  }

  async initialize(context: EvaluationContext = {}): Promise<void> {
    // Pages and React Native have a `window`, and workers have `importScripts`.
    if (!('window' in globalThis || 'importScripts' in globalThis))
      throw new Error('PennonWebProvider is for one visitor; on a server, use renderClient');
    this.#isOpen = true;
    this.#setContext(context);
    const early = this.#early;
    this.#early = undefined;
    early?.forEach((track) => track());
    const { initial } = this.options;
    if (initial && !this.#fetchedAt && initial.subject_key === String(context.targetingKey ?? '')) {
      this.#usesInitial = true;
      this.#serveComplete(initial.flags, initial.version);
    }
    this.#listen('addEventListener');
    this.#reports.resume(this.#flags);
    this.#changes?.join(!isHidden());
    const refreshed = this.#refresh();
    // Hydration reads flags before this promise can resolve, and the event makes the SDK ready at once.
    if (this.#isComplete) this.events.emit(ProviderEvents.Ready);
    else await refreshed;
    this.#settle(this.#isComplete ? ProviderEvents.Ready : ProviderEvents.Error);
    if (!this.#isComplete) throw new Error(this.#error);
    // The SDK sets READY one microtask after this returns. STALE follows in the next, before the application resumes.
    void Promise.resolve()
      .then()
      .then(() => this.#tellState());
  }

  /** Resolves after a failure too: the SDK's bindings read again only then, and so drop the earlier context's values. */
  async onContextChange(_: EvaluationContext, context: EvaluationContext): Promise<void> {
    if (JSON.stringify(plainContext(context)) !== JSON.stringify(this.#context))
      this.#setContext(context);
    this.#told = undefined;
    await this.#refresh();
    this.#settle(ProviderEvents.Ready);
  }

  async onClose(): Promise<void> {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#changes?.close();
    this.#told = undefined;
    clearTimeout(this.#timer);
    this.#listen('removeEventListener');
    await this.flush();
  }

  /** Sends or stores the waiting events. A page does so by itself when it is hidden; an app calls this when it enters the background. */
  flush(): Promise<void> {
    return this.#leave(false);
  }

  async #leave(isClosing: boolean): Promise<void> {
    const isOutage = () => this.#failures > 0 || globalThis.navigator?.onLine === false;
    const leave = () => this.#reports.leave(isOutage(), isClosing);
    // A page that closes cannot wait, but the storage may still add earlier reads and unsent events.
    await Promise.all([leave(), allSaved.then(leave)]);
    await allSaved;
  }

  /** Starts or stops recording exposures. Consent also records the flags that the current subject has already read. */
  setConsent(hasConsent: boolean): void {
    this.#hasConsent = hasConsent;
    if (!hasConsent) return this.#logins.forget();
    this.#carryOver();
    for (const read of this.#withheld.values()) this.#expose(read);
    this.#withheld.clear();
  }

  /**
   * Records an outcome. Unlike the `track` of OpenFeature's client, it works before the provider is ready.
   * Without a `targetingKey`, the current context applies, and the second argument can be the details.
   * The details have the `value`, and `pennonId`: a string or number, such as an order's id, that counts only once.
   * The others are attributes. Only those that a metric's filter or an experiment's unit names are sent.
   */
  track(
    metric: string,
    contextOrDetails?: EvaluationContext | TrackingEventDetails,
    details?: TrackingEventDetails,
  ): void {
    if (this.#early)
      return void this.#early.push(() => this.track(metric, contextOrDetails, details));
    const key = contextOrDetails?.targetingKey;
    if (!key) details ??= contextOrDetails as TrackingEventDetails;
    const context =
      key && key !== this.#context.targetingKey ? plainContext(contextOrDetails) : this.#context;
    // Another tab may have read a flag under another key.
    this.#carryOver(context);
    const { value, pennonId, ...others } = details ?? {};
    const id = pennonId as string | number | undefined;
    const scalars = Object.entries(others).filter(([, one]) => isScalar(one));
    const attributes = scalars.length > 0 ? Object.fromEntries(scalars) : undefined;
    if (!context.targetingKey && this.#isNew(' track'))
      warn('outcomes need a targetingKey in the context');
    if (value === undefined || Number.isFinite(value))
      this.#reports.event(context, { metric, value, attributes }, String(id ?? ''));
    else warn(`not recorded: the value of ${metric} is not a finite number`);
  }

  resolveBooleanEvaluation(flag: string, defaultValue: boolean): ResolutionDetails<boolean> {
    return this.#resolve('boolean', flag, defaultValue);
  }

  resolveStringEvaluation(flag: string, defaultValue: string): ResolutionDetails<string> {
    return this.#resolve('string', flag, defaultValue);
  }

  resolveNumberEvaluation(flag: string, defaultValue: number): ResolutionDetails<number> {
    return this.#resolve('number', flag, defaultValue);
  }

  resolveObjectEvaluation<T extends JsonValue>(
    flag: string,
    defaultValue: T,
  ): ResolutionDetails<T> {
    return this.#resolve('object', flag, defaultValue);
  }

  #resolve<T>(type: ValueType, flag: string, defaultValue: T): ResolutionDetails<T> {
    // The first render must match the server's HTML, so stored values apply only in a later task.
    if (this.#usesInitial && this.#isNew(' initial'))
      setTimeout(() => void this.#replaceOlderInitial());
    const held = this.#flags.get(flag);
    if (!held && !this.#isComplete)
      return failure(ErrorCode.PROVIDER_NOT_READY, flag, defaultValue);
    const found = held && this.#failures > 0 ? asStale(held) : held;
    const details = detailsOf(found, type, flag, defaultValue);
    const { errorCode, variant, flagMetadata } = details;
    const counted = { flag, default: type === 'boolean' ? Boolean(defaultValue) : undefined };
    if (errorCode) {
      this.#reports.count(this.#context, {
        ...counted,
        result: found ? 'wrong_type' : 'not_found',
      });
      if (this.#isNew(flag)) warn(`${details.errorMessage}, so the default in the code applies`);
      return details;
    }
    if (details.reason === 'SPLIT' && !this.#context.targetingKey && this.#isNew(' split'))
      warn(`${flag} splits visitors, but the context has no targetingKey`);
    const isServed = found?.value !== undefined;
    this.#reports.count(
      this.#context,
      isServed
        ? { ...counted, result: 'variant', name: variant }
        : { ...counted, result: 'default' },
    );
    // A variant of null is an exposure, but the default that replaces a stale value is not.
    const isSeen = isServed || !(details.reason === 'STALE' && flagMetadata?.on_stale);
    if (
      variant &&
      isSeen &&
      !this.#isInterim &&
      this.#isNew(`${flag} ${variant} ${flagMetadata?.version}`)
    ) {
      const experiment = flagMetadata?.experiment as string | undefined;
      this.#expose({
        context: this.#context,
        flag,
        variant,
        experiment,
        version: this.#flagsVersion,
        at: Date.now(),
      });
    }
    return { ...details, flagMetadata: { ...flagMetadata, flagSetId: this.options.environment } };
  }

  #expose(read: Read): void {
    const { context, flag, variant } = read;
    if (!this.#hasConsent) return void this.#withheld.set(flag, read);
    this.#reports.event(context, { flag, variant });
    const result = this.#flags.get(flag);
    if (context.targetingKey && result && !isForEveryone(result)) this.#logins.remember(read);
  }

  #carryOver(context = this.#context): void {
    if (this.#hasConsent && context.targetingKey) this.#logins.carryOver(context);
  }

  #isNew(key: string): boolean {
    return !this.#seen.has(key) && Boolean(this.#seen.add(key));
  }

  #setContext(given: EvaluationContext): void {
    const context = plainContext(given);
    const isSameSubject =
      Boolean(context.targetingKey) && context.targetingKey === this.#context.targetingKey;
    this.#context = context;
    // A subject keeps its values until the first attempt has ended, so that a new attribute causes no flicker.
    this.#isInterim = true;
    if (!isSameSubject) {
      this.#dropInterim();
      this.#withheld.clear();
    }
    this.#seen.clear();
    this.#carryOver();
  }

  #dropInterim(): void {
    if (!this.#isInterim) return;
    // These results are the same for everyone, so a kill switch holds while the others are unknown.
    this.#flags = new Map([...this.#flags].filter(([, result]) => isForEveryone(result)));
    this.#isComplete = this.#isInterim = false;
  }

  #listen(method: 'addEventListener' | 'removeEventListener'): void {
    // `visibilitychange` bubbles to the window.
    for (const name of ['visibilitychange', 'pagehide', 'pageshow', 'online'])
      globalThis[method]?.(name, this.#onPageEvent);
  }

  readonly #onPageEvent = (event: Event): void => {
    if (event.type === 'pagehide' || (isHidden() && event.type === 'visibilitychange')) {
      if (event.type === 'pagehide') this.#changes?.close();
      else this.#changes?.leave();
      void this.#leave(true);
    } else if (event.type !== 'pageshow' || (event as PageTransitionEvent).persisted) {
      this.#changes?.join(!isHidden());
      void this.#refresh();
    }
  };

  #onNews(news: News): void {
    const isNewer = typeof news === 'number' && news > this.#version;
    if (isNewer) this.#version = news;
    // After a failure the next attempt is scheduled, unless a node has something new.
    if (this.#failures > 0 && !isNewer) return;
    const isRepeated =
      typeof news === 'number' && !this.#refreshing && Date.now() - this.#fetchedAt > REPEAT_MS;
    if (isNewer || isRepeated || news === 'ended') void this.#refresh();
    else this.#schedule();
  }

  /** Resolves when a request that began after this call has ended. */
  #refresh(): Promise<void> {
    this.#isOutdated = true;
    return (this.#refreshing ??= this.#fetchUntilCurrent());
  }

  async #fetchUntilCurrent(): Promise<void> {
    // A node at its connection limit closes idle connections, and a browser may notice only when it uses one.
    const reconnect = (error: Error) => {
      if (error.cause instanceof TypeError) return this.#fetch();
      throw error;
    };
    for (let untried = this.#nodes.count; this.#isOutdated && this.#isOpen;) {
      this.#isOutdated = false;
      const error = await this.#fetch()
        .catch(reconnect)
        .catch((why: Error) => `cannot get flags: ${why.message}`);
      if (error && --untried > 0) {
        this.#isOutdated = true;
        continue;
      }
      if (error && this.#usesInitial) await this.#replaceOlderInitial();
      this.#noteResult(error);
      if (error && !this.#isComplete) await this.#lastValues?.use((last) => this.#restore(last));
    }
    this.#refreshing = undefined;
    this.#schedule();
  }

  /** Returns why the values are not fresh, if they are not. */
  async #fetch(): Promise<string | undefined> {
    const context = this.#context;
    const etag = this.#cached?.etag;
    // The limit grows, so that a slow link gets through in the end.
    const timeoutMs = TIMEOUT_MS * Math.min(1 + this.#failures / 2, 4);
    const { headers, body } = await this.#nodes.post<{ flags: FlagResult[] }>(
      'ofrep/v1/evaluate/flags',
      timeoutMs,
      {
        body: JSON.stringify({ context }),
        headers: {
          'pennon-min-version': String(this.#version),
          ...(etag && { 'if-none-match': etag }),
        },
        // No cache answers a POST. In the default mode, Chromium would send a preflight for each conditional request.
        cache: etag ? 'force-cache' : 'default',
      },
    );
    // The tag is a hash of the body, so it holds for any context and node.
    if (body) this.#cached = { etag: headers.get('etag'), flags: body.flags };
    if (context !== this.#context) return undefined;
    const { flags } = this.#cached!;
    this.#accept(flags, Number(headers.get('pennon-version')));
    if (!this.#fetchedAt) this.#reports.resume(this.#flags);
    // A pause may have ended.
    if (body) this.#carryOver();
    this.#fetchedAt = Date.now();
    if (!flags.some(({ reason }) => reason === 'STALE')) return undefined;
    this.#nodes.skip();
    return 'the node has no contact with a quorum';
  }

  /** Only a node's answer is stored, because a cache may have kept the page with its `initial` for any time. */
  #accept(flags: FlagResult[], version: number): void {
    const context = JSON.stringify(this.#context);
    void this.#lastValues?.use((last) => Object.assign(last, { context, flags, version }));
    this.#usesInitial = false;
    this.#serveComplete(flags, version);
  }

  #serveComplete(flags: FlagResult[], version: number): void {
    this.#version = Math.max(this.#version, version);
    this.#isComplete = true;
    this.#isInterim = false;
    this.#serve(flags, version);
  }

  /** Serves the stored values if their version is higher. Of another context's, only those for everyone apply. */
  async #replaceOlderInitial(): Promise<void> {
    await this.#lastValues?.use(({ context, flags = [], version = 0 }) => {
      if (!this.#usesInitial || version <= this.#flagsVersion) return;
      if (context === JSON.stringify(this.#context)) {
        this.#serve(flags, version);
        return;
      }
      const forEveryone = flags.filter(isForEveryone);
      this.#serve([...this.#flags.values(), ...forEveryone], this.#flagsVersion);
    });
  }

  /** Of another context's values, only those for everyone apply. What this provider got from a node takes precedence. */
  #restore({ context, flags = [], version = 0 }: LastValues): void {
    this.#dropInterim();
    this.#isComplete = context === JSON.stringify(this.#context);
    this.#serve(
      [...flags.filter((one) => this.#isComplete || isForEveryone(one)), ...this.#flags.values()],
      version,
    );
    this.#tellState();
  }

  #serve(flags: FlagResult[], version: number): void {
    const before = this.#flags;
    this.#flags = new Map(flags.map((one) => [one.key, one]));
    this.#flagsVersion = version;
    const keys = new Set([...before.keys(), ...this.#flags.keys()]);
    this.#announce(
      [...keys].filter(
        (key) => JSON.stringify(before.get(key)) !== JSON.stringify(this.#flags.get(key)),
      ),
    );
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
    if (this.#told && flagsChanged.length > 0)
      this.events.emit(ProviderEvents.ConfigurationChanged, { flagsChanged });
  }

  /** The SDK sets this state when the provider's promise settles, so a correction comes in a later task. */
  #settle(state: State): void {
    this.#told = state;
    setTimeout(() => {
      // The SDK may have overwritten an earlier correction.
      if (this.#told && this.#failures > 0) this.#told = state;
      this.#tellState();
    });
  }

  #tellState(): void {
    const failed = this.#isComplete ? ProviderEvents.Stale : ProviderEvents.Error;
    const state = this.#failures > 0 ? failed : ProviderEvents.Ready;
    if (!this.#told || this.#told === state) return;
    this.#told = state;
    this.events.emit(state, { message: this.#error });
  }

  #schedule(): void {
    clearTimeout(this.#timer);
    const { pollIntervalMs } = this.options;
    const visibleMs =
      this.#failures > 0
        ? backoffMs(this.#failures, pollIntervalMs)
        : (pollIntervalMs ?? QUIET_VISIBLE_MS);
    const ms = isHidden() ? Math.max(visibleMs, QUIET_HIDDEN_MS) : visibleMs;
    if (this.#isOpen) this.#timer = setTimeout(() => void this.#refresh(), ms);
  }
}
