import {
  ErrorCode, type EvaluationContext, type JsonValue, OpenFeatureEventEmitter, type Provider, ProviderEvents,
  type ResolutionDetails, type TrackingEventDetails,
} from '@openfeature/server-sdk';
import type { Client } from './client.js';

const REASONS: Record<string, string | undefined> = {
  TARGET_MATCH: 'TARGETING_MATCH', RULE_MATCH: 'TARGETING_MATCH', SPLIT: 'SPLIT', STATIC: 'STATIC', DISABLED: 'DISABLED',
};
const ERRORS: Record<string, ErrorCode | undefined> = { FLAG_NOT_FOUND: ErrorCode.FLAG_NOT_FOUND, NOT_READY: ErrorCode.PROVIDER_NOT_READY };

/** An OpenFeature server provider that evaluates locally. It wraps a client, which stays open when the provider closes. */
export class PennonProvider implements Provider {
  readonly metadata = { name: 'pennon' };
  readonly runsOn = 'server';
  readonly events = new OpenFeatureEventEmitter();
  #subscriptions: (() => void)[] = [];

  constructor(private readonly client: Client) {}

  async initialize(): Promise<void> {
    await this.onClose();
    this.#subscriptions = [
      this.client.onChange(({ flags }) => this.events.emit(ProviderEvents.ConfigurationChanged, { flagsChanged: flags })),
      this.client.onFreshness((fresh) => this.events.emit(fresh ? ProviderEvents.Ready : ProviderEvents.Stale)),
    ];
    await this.client.ready();
  }

  onClose(): Promise<void> {
    for (const unsubscribe of this.#subscriptions.splice(0)) unsubscribe();
    return Promise.resolve();
  }

  track(name: string, context: EvaluationContext, details?: TrackingEventDetails): void {
    this.client.track(name, context.targetingKey ?? '', details?.value);
  }

  resolveBooleanEvaluation(flag: string, defaultValue: boolean, context: EvaluationContext): Promise<ResolutionDetails<boolean>> {
    return Promise.resolve(this.#resolve('boolean', flag, defaultValue, context));
  }

  resolveStringEvaluation(flag: string, defaultValue: string, context: EvaluationContext): Promise<ResolutionDetails<string>> {
    return Promise.resolve(this.#resolve('string', flag, defaultValue, context));
  }

  resolveNumberEvaluation(flag: string, defaultValue: number, context: EvaluationContext): Promise<ResolutionDetails<number>> {
    return Promise.resolve(this.#resolve('number', flag, defaultValue, context));
  }

  resolveObjectEvaluation<T extends JsonValue>(flag: string, defaultValue: T, context: EvaluationContext): Promise<ResolutionDetails<T>> {
    return Promise.resolve(this.#resolve('object', flag, defaultValue, context));
  }

  #resolve<T>(type: string, flag: string, defaultValue: T, { targetingKey, ...attributes }: EvaluationContext): ResolutionDetails<T> {
    const { value, variant, reason, fresh, configVersion, experiment, detail } = this.client.details(flag, targetingKey, attributes);
    const errorCode = value !== undefined && typeof value !== type ? ErrorCode.TYPE_MISMATCH : ERRORS[reason];
    if (errorCode) return { value: defaultValue, reason: 'ERROR', errorCode, errorMessage: `flag ${flag}: ${errorCode}` };
    return {
      value: (value ?? defaultValue) as T,
      variant,
      reason: fresh ? (REASONS[reason] ?? 'DEFAULT') : 'STALE',
      flagMetadata: { config_version: configVersion, ...(experiment && { experiment }), ...(detail && { detail }) },
    };
  }
}
