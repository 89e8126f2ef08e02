// Package pennonprovider is an OpenFeature provider that evaluates locally with a Pennon client.
package pennonprovider

import (
	"context"
	"encoding/json"
	"maps"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/open-feature/go-sdk/openfeature"

	"pennon"
	"pennon/internal/host"
	"pennon/internal/rawjson"
)

const (
	name     = "pennon"
	idDetail = "pennonId"
)

var reasons = map[pennon.Reason]openfeature.Reason{
	pennon.ReasonTargetMatch:        openfeature.TargetingMatchReason,
	pennon.ReasonRuleMatch:          openfeature.TargetingMatchReason,
	pennon.ReasonSplit:              openfeature.SplitReason,
	pennon.ReasonStatic:             openfeature.StaticReason,
	pennon.ReasonDisabled:           openfeature.DisabledReason,
	pennon.ReasonDefault:            openfeature.DefaultReason,
	pennon.ReasonPrerequisiteFailed: openfeature.DefaultReason,
}

// StaleReason is the reason of every result past the staleness bound.
const StaleReason openfeature.Reason = "STALE"

// Provider wraps a client, which stays open when the provider shuts down.
type Provider struct {
	// id is first because the SDK compares providers with reflect.DeepEqual, which must stop before the client.
	id     uint64
	client *pennon.Client
	events chan openfeature.Event

	mu   sync.Mutex // Nothing waits while it holds the lock.
	stop func()     // ends the latest Init and its watcher
}

var (
	_ openfeature.FeatureProvider          = (*Provider)(nil)
	_ openfeature.ContextAwareStateHandler = (*Provider)(nil)
	_ openfeature.EventHandler             = (*Provider)(nil)
	_ openfeature.Tracker                  = (*Provider)(nil)

	lastID atomic.Uint64
)

// New makes a provider for openfeature.SetProviderAndWait.
func New(client *pennon.Client) *Provider {
	return &Provider{id: lastID.Add(1), client: client, events: make(chan openfeature.Event), stop: func() {}}
}

// Metadata implements openfeature.FeatureProvider.
func (p *Provider) Metadata() openfeature.Metadata { return openfeature.Metadata{Name: name} }

// Hooks implements openfeature.FeatureProvider.
func (p *Provider) Hooks() []openfeature.Hook { return nil }

// Track implements openfeature.Tracker. The SDK cannot tell a value of 0 from none, so neither is sent.
// The detail pennonId, a string or a number, is the id of [pennon.Client.TrackOnce]. The other details are attributes.
func (p *Provider) Track(_ context.Context, metric string, subject openfeature.EvaluationContext, details openfeature.TrackingEventDetails) {
	attributes := details.Attributes() // a copy
	id := outcomeID(attributes[idDetail])
	delete(attributes, idDetail)
	if details.Value() == 0 {
		p.client.TrackOnce(metric, subject.TargetingKey(), id, attributes)
	} else {
		p.client.TrackValueOnce(metric, subject.TargetingKey(), id, details.Value(), attributes)
	}
}

// outcomeID writes a number as a web page does. It returns "" for a value that is no id.
func outcomeID(given any) string {
	if id, err := pennon.KeyOf(given); err == nil {
		return id
	}
	if value, _ := host.Read(given); value.IsNumber() {
		text, _ := json.Marshal(value.Float()) // It is finite, and encoding/json formats it as JavaScript does.
		return string(text)
	}
	return ""
}

// BooleanEvaluation implements openfeature.FeatureProvider.
func (p *Provider) BooleanEvaluation(_ context.Context, flag string, fallback bool, subject openfeature.FlattenedContext) openfeature.BoolResolutionDetail {
	key, err := subjectKey(subject[openfeature.TargetingKey])
	if err != nil {
		return openfeature.BoolResolutionDetail{Value: fallback, ProviderResolutionDetail: invalidContext(err)}
	}
	value, found := p.client.BoolDetails(flag, pennon.Subject{Key: key, Attributes: subject}, fallback)
	return openfeature.BoolResolutionDetail{Value: value, ProviderResolutionDetail: resolution(flag, &found, p.client.Environment())}
}

// StringEvaluation implements openfeature.FeatureProvider.
func (p *Provider) StringEvaluation(_ context.Context, flag string, fallback string, subject openfeature.FlattenedContext) openfeature.StringResolutionDetail {
	value, detail := resolve(p.client, flag, fallback, subject, pennon.Value.Text)
	return openfeature.StringResolutionDetail{Value: value, ProviderResolutionDetail: detail}
}

// FloatEvaluation implements openfeature.FeatureProvider.
func (p *Provider) FloatEvaluation(_ context.Context, flag string, fallback float64, subject openfeature.FlattenedContext) openfeature.FloatResolutionDetail {
	value, detail := resolve(p.client, flag, fallback, subject, pennon.Value.Float)
	return openfeature.FloatResolutionDetail{Value: value, ProviderResolutionDetail: detail}
}

// IntEvaluation implements openfeature.FeatureProvider.
func (p *Provider) IntEvaluation(_ context.Context, flag string, fallback int64, subject openfeature.FlattenedContext) openfeature.IntResolutionDetail {
	value, detail := resolve(p.client, flag, fallback, subject, pennon.Value.Int)
	return openfeature.IntResolutionDetail{Value: value, ProviderResolutionDetail: detail}
}

// ObjectEvaluation implements openfeature.FeatureProvider, for objects and lists. Their numbers are float64, except
// that an integer beyond 2^53 is an int64 or a uint64.
func (p *Provider) ObjectEvaluation(_ context.Context, flag string, fallback any, subject openfeature.FlattenedContext) openfeature.InterfaceResolutionDetail {
	value, detail := resolve(p.client, flag, fallback, subject, structure)
	return openfeature.InterfaceResolutionDetail{Value: value, ProviderResolutionDetail: detail}
}

func resolve[T any](client *pennon.Client, flag string, fallback T, subject openfeature.FlattenedContext,
	read func(pennon.Value) (T, bool)) (T, openfeature.ProviderResolutionDetail) {
	key, err := subjectKey(subject[openfeature.TargetingKey])
	if err != nil {
		return fallback, invalidContext(err)
	}
	value := fallback
	found := client.TypedDetails(flag, pennon.Subject{Key: key, Attributes: subject}, func(given pennon.Value) bool {
		converted, fits := read(given)
		if fits {
			value = converted
		}
		return fits
	})
	return value, resolution(flag, &found, client.Environment())
}

func resolution(flag string, found *pennon.Details, environment string) openfeature.ProviderResolutionDetail {
	switch {
	case found.Reason == pennon.ReasonNotReady:
		return failure(openfeature.NewProviderNotReadyResolutionError("the client has no snapshot"))
	case found.Reason == pennon.ReasonFlagNotFound:
		return failure(openfeature.NewFlagNotFoundResolutionError(strings.TrimSpace("flag " + flag + " was not found " + found.Detail)))
	case found.Detail == pennon.DetailTypeMismatch:
		return failure(openfeature.NewTypeMismatchResolutionError("flag " + flag + " has another type"))
	}
	return describe(*found, environment)
}

func invalidContext(err error) openfeature.ProviderResolutionDetail {
	return failure(openfeature.NewInvalidContextResolutionError(err.Error()))
}

func failure(err openfeature.ResolutionError) openfeature.ProviderResolutionDetail {
	return openfeature.ProviderResolutionDetail{ResolutionError: err, Reason: openfeature.ErrorReason}
}

func subjectKey(targetingKey any) (string, error) {
	if key, isText := targetingKey.(string); isText || targetingKey == nil {
		return key, nil
	}
	return pennon.KeyOf(targetingKey)
}

func describe(found pennon.Details, environment string) openfeature.ProviderResolutionDetail {
	detail := openfeature.ProviderResolutionDetail{
		Reason:  reasons[found.Reason],
		Variant: found.Variant,
		FlagMetadata: openfeature.FlagMetadata{
			"config_version": int64(found.ConfigVersion),
			"version":        strconv.FormatUint(found.ConfigVersion, 10),
			"flagSetId":      environment,
		},
	}
	maps.Copy(detail.FlagMetadata, found.Metadata())
	if !found.Fresh {
		detail.Reason = StaleReason
	}
	if found.Experiment != "" {
		detail.FlagMetadata["experiment"] = found.Experiment
	}
	if found.Detail != "" {
		detail.FlagMetadata["detail"] = found.Detail
	}
	return detail
}

func structure(value pennon.Value) (decoded any, ok bool) {
	text := value.JSON()
	ok = (text[0] == '{' || text[0] == '[') && rawjson.Unmarshal(text, &decoded) == nil
	return decoded, ok
}
