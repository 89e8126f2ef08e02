// build.mjs also compiles this file alone to ESM, so it may import only types from this package.

import {
  ErrorCode,
  type EvaluationContext,
  type JsonValue,
  OpenFeatureEventEmitter,
  type Provider,
  ProviderEvents,
  type ResolutionDetails,
  type TrackingEventDetails,
} from '@openfeature/server-sdk';
import type { Client } from './client.js';
import type { Reply } from './core.js';
import type { ValueType } from './flags.js';
import type { OutcomeId } from './types.js';

const REASONS: Record<string, string | undefined> = {
  TARGET_MATCH: 'TARGETING_MATCH',
  RULE_MATCH: 'TARGETING_MATCH',
  SPLIT: 'SPLIT',
  STATIC: 'STATIC',
  DISABLED: 'DISABLED',
};
const ERRORS: Record<string, ErrorCode | undefined> = {
  FLAG_NOT_FOUND: ErrorCode.FLAG_NOT_FOUND,
  NOT_READY: ErrorCode.PROVIDER_NOT_READY,
};

type State = ProviderEvents.Ready | ProviderEvents.Stale | ProviderEvents.Error;

/** An OpenFeature server provider that evaluates locally. It wraps a client, which stays open when the provider closes. */
export class PennonProvider implements Provider {
  readonly metadata = { name: 'pennon' };
  readonly runsOn = 'server';
  readonly events = new OpenFeatureEventEmitter();
  #subscriptions: (() => void)[] = [];
  /** What the SDK was told last; undefined until it has handled the result of `initialize`. */
  #state?: State;

  constructor(private readonly client: Client) {}

  initialize(): Promise<void> {
    this.#unsubscribe();
    this.#state = undefined;
    this.#subscriptions = [
      this.client.onChange(({ flags }) =>
        this.events.emit(ProviderEvents.ConfigurationChanged, { flagsChanged: flags }),
      ),
      this.client.onReply(() => this.#report(this.client.lastReply)),
    ];
    const ready = this.client.ready();
    const follow = (state: State) => {
      this.#state = state;
      this.client.status();
    };
    // The SDK derives READY or ERROR from this promise, which cannot say STALE. A handler that is added in a later microtask
    // runs right after the SDK's, and corrects the status before `setProviderAndWait` returns.
    queueMicrotask(
      () =>
        void ready.then(
          () => follow(ProviderEvents.Ready),
          () => follow(ProviderEvents.Error),
        ),
    );
    return ready;
  }

  /** Sends the waiting events. */
  async onClose(): Promise<void> {
    this.#unsubscribe();
    await this.client.flush();
  }

  #unsubscribe(): void {
    for (const unsubscribe of this.#subscriptions.splice(0)) unsubscribe();
  }

  track(name: string, context: EvaluationContext, details?: TrackingEventDetails): void {
    const { value, pennonId, ...attributes } = details ?? {};
    this.client.track(name, context.targetingKey ?? '', value, attributes, pennonId as OutcomeId);
  }

  resolveBooleanEvaluation(
    flag: string,
    defaultValue: boolean,
    context: EvaluationContext,
  ): Promise<ResolutionDetails<boolean>> {
    return Promise.resolve(this.#resolve('boolean', flag, defaultValue, context));
  }

  resolveStringEvaluation(
    flag: string,
    defaultValue: string,
    context: EvaluationContext,
  ): Promise<ResolutionDetails<string>> {
    return Promise.resolve(this.#resolve('string', flag, defaultValue, context));
  }

  resolveNumberEvaluation(
    flag: string,
    defaultValue: number,
    context: EvaluationContext,
  ): Promise<ResolutionDetails<number>> {
    return Promise.resolve(this.#resolve('number', flag, defaultValue, context));
  }

  resolveObjectEvaluation<T extends JsonValue>(
    flag: string,
    defaultValue: T,
    context: EvaluationContext,
  ): Promise<ResolutionDetails<T>> {
    return Promise.resolve(this.#resolve('object', flag, defaultValue, context));
  }

  #report(reply: Reply): void {
    const state = stateOf(reply);
    if (this.#state === undefined || this.#state === state) return;
    this.#state = state;
    this.events.emit(state, {
      message: state === ProviderEvents.Ready ? undefined : (reply.status.lastError ?? undefined),
    });
  }

  #resolve<T>(
    type: ValueType,
    flag: string,
    defaultValue: T,
    { targetingKey, ...attributes }: EvaluationContext,
  ): ResolutionDetails<T> {
    const { value, variant, reason, fresh, configVersion, experiment, detail, metadata } =
      this.client.detailsAs(type, flag, targetingKey ?? '', attributes, defaultValue);
    // After a blocked event loop, the client's timer has not reported this yet.
    if (!fresh && this.#state === ProviderEvents.Ready) this.client.status();
    const errorCode =
      value !== undefined && typeof value !== type ? ErrorCode.TYPE_MISMATCH : ERRORS[reason];
    if (errorCode)
      return {
        value: defaultValue,
        reason: 'ERROR',
        errorCode,
        errorMessage: `flag ${flag}: ${errorCode}`,
      };
    return {
      value: (value ?? defaultValue) as T,
      variant,
      reason: fresh ? (REASONS[reason] ?? 'DEFAULT') : 'STALE',
      flagMetadata: {
        ...metadata,
        version: String(configVersion),
        flagSetId: this.client.environment,
        config_version: configVersion,
        ...(experiment && { experiment }),
        ...(detail && { detail }),
      },
    };
  }
}

function stateOf({ status, closed }: Reply): State {
  if (status.version === null || status.tokenRejected) return ProviderEvents.Error;
  // A closed client has no timer that would report the end of freshness.
  return status.fresh && !closed ? ProviderEvents.Ready : ProviderEvents.Stale;
}
