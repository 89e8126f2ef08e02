package main

import (
	"context"
	"fmt"
	"log"

	"github.com/open-feature/go-sdk/openfeature"

	pennonprovider "pennon/openfeature"
)

// providerDetails takes a type, a flag, a default and a context, and evaluates through OpenFeature.
func (d *driver) providerDetails(a arguments) (any, error) {
	if d.openFeature == nil {
		if err := openfeature.SetProviderAndWait(pennonprovider.New(d.client)); err != nil {
			log.Print(err) // Evaluations then have an error code.
		}
		d.openFeature = openfeature.NewDefaultClient()
	}
	ctx, flag := context.Background(), argument(a, 1, "")
	subject := openfeature.NewTargetlessEvaluationContext(argument[map[string]any](a, 3, nil))
	switch kind := argument(a, 0, ""); kind {
	case "boolean":
		return providerFields(d.openFeature.BooleanValueDetails(ctx, flag, argument(a, 2, false), subject)), nil
	case "string":
		return providerFields(d.openFeature.StringValueDetails(ctx, flag, argument(a, 2, ""), subject)), nil
	case "integer":
		return providerFields(d.openFeature.IntValueDetails(ctx, flag, argument[int64](a, 2, 0), subject)), nil
	case "float":
		return providerFields(d.openFeature.FloatValueDetails(ctx, flag, argument(a, 2, 0.0), subject)), nil
	case "object":
		return providerFields(d.openFeature.ObjectValueDetails(ctx, flag, argument[any](a, 2, nil), subject)), nil
	default:
		return nil, fmt.Errorf("unknown type %q", kind)
	}
}

// providerFields ignores the error, which repeats the error code.
func providerFields[T any](d openfeature.GenericEvaluationDetails[T], _ error) fields {
	f := fields{"value": d.Value, "variant": nil, "reason": nil, "error_code": nil, "flag_key": d.FlagKey}
	f["flag_metadata"] = d.FlagMetadata
	f.setIf(d.Variant != "", "variant", d.Variant)
	f.setIf(d.Reason != "", "reason", d.Reason)
	f.setIf(d.ErrorCode != "", "error_code", d.ErrorCode)
	return f
}
