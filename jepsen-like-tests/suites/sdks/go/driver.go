package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"strconv"
	"sync"
	"time"

	"github.com/open-feature/go-sdk/openfeature"

	"pennon"
)

// drive reads lines of `[method, ...arguments]`, and answers each with a line of JSON.
func drive(in io.Reader, out io.Writer) error {
	var d driver
	for requests := json.NewDecoder(in); requests.More(); {
		var request arguments
		if err := requests.Decode(&request); err != nil {
			return err
		}
		result, err := d.call(argument(request, 0, ""), request[1:])
		reply := fields{"result": result}
		if err != nil {
			reply = fields{"error": err.Error(), "name": pythonException(err)}
		}
		if err := json.NewEncoder(out).Encode(reply); err != nil {
			return err
		}
	}
	return nil
}

func pythonException(err error) string {
	switch {
	case errors.Is(err, pennon.ErrUnavailable):
		return "ConnectionError"
	case errors.Is(err, context.DeadlineExceeded):
		return "TimeoutError"
	}
	return "ValueError"
}

type arguments []json.RawMessage

// argument decodes over the fallback. A malformed argument is a bug in the test.
func argument[T any](all arguments, index int, fallback T) T {
	if index < len(all) {
		decoder := json.NewDecoder(bytes.NewReader(all[index]))
		decoder.UseNumber()
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&fallback); err != nil {
			log.Fatalf("argument %s: %v", all[index], err)
		}
	}
	return fallback
}

func (a arguments) key(index int) string {
	key, err := pennon.KeyOf(argument[any](a, index, ""))
	if err != nil {
		log.Print(err)
	}
	return key
}

func (a arguments) subject(index int) pennon.Subject {
	return pennon.Subject{Key: a.key(index), Attributes: argument[map[string]any](a, index+1, nil)}
}

func seconds(count float64) time.Duration { return time.Duration(count * float64(time.Second)) }

func within(timeout float64, wait func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), seconds(timeout))
	defer cancel()
	return wait(ctx)
}

type driver struct {
	client      *pennon.Client
	openFeature *openfeature.Client // made at its first use
	mu          sync.Mutex
	changed     []string
}

func (d *driver) call(method string, a arguments) (result any, err error) {
	switch method {
	case "connect":
		err = d.connect(a)
	case "changed":
		d.mu.Lock()
		defer d.mu.Unlock()
		result = append([]string{}, d.changed...)
	case "status":
		result = statusFields(d.client.Status())
	case "all_flags":
		all := fields{}
		for flag, details := range d.client.AllFlags(a.subject(0)) {
			all[flag] = detailsFields(details)
		}
		result = all
	case "browser_flags":
		result = d.client.BrowserFlags(a.subject(0), argument(a, 2, ""))
	case "provider_details":
		return d.providerDetails(a)
	case "track":
		attributes, id := argument[map[string]any](a, 3, nil), a.key(4)
		if value := argument[*float64](a, 2, nil); value != nil {
			d.client.TrackValueOnce(argument(a, 0, ""), a.key(1), id, *value, attributes)
		} else {
			d.client.TrackOnce(argument(a, 0, ""), a.key(1), id, attributes)
		}
	case "wait_for":
		err = within(argument(a, 1, 10.0), func(ctx context.Context) error { return d.client.WaitFor(ctx, argument[uint64](a, 0, 0)) })
	case "wait_until_fresh":
		err = within(argument(a, 0, 10.0), d.client.WaitUntilFresh)
	case "flush":
		err = within(argument(a, 0, 60.0), func(ctx context.Context) (err error) {
			result, err = d.client.Flush(ctx)
			return err
		})
	case "close":
		// Python logs the events that it lost, and does not raise.
		if lost := d.client.Close(); lost != nil {
			log.Print(lost)
		}
	case "evaluate_many":
		flag := argument(a, 0, "")
		for n := range argument(a, 1, 0) {
			d.client.IsEnabled(flag, pennon.Subject{Key: "user-" + strconv.Itoa(n)})
		}
	default:
		return d.evaluate(method, argument(a, 0, ""), a.subject(1), a)
	}
	return result, err
}

func (d *driver) evaluate(method, flag string, subject pennon.Subject, a arguments) (any, error) {
	switch method {
	case "is_enabled":
		return d.client.IsEnabled(flag, subject), nil
	case "get_bool":
		return d.client.Bool(flag, subject, argument(a, 3, false)), nil
	case "get_int":
		return d.client.Int(flag, subject, argument[int64](a, 3, 0)), nil
	case "get_float":
		return d.client.Float(flag, subject, argument(a, 3, 0.0)), nil
	case "get_str":
		return d.client.String(flag, subject, argument(a, 3, "")), nil
	case "get_json":
		value := argument(a, 3, json.RawMessage("null"))
		d.client.JSON(flag, subject, &value)
		return value, nil
	case "details":
		return detailsFields(d.client.Details(flag, subject)), nil
	case "record_exposure":
		return detailsFields(d.client.RecordExposure(flag, subject)), nil
	}
	return nil, fmt.Errorf("unknown method %q", method)
}

type options struct {
	Environment      string             `json:"environment"`
	Application      string             `json:"application"`
	FallbackURLs     []string           `json:"fallback_urls"`
	ClientID         string             `json:"client_id"`
	Service          string             `json:"service"`
	ServiceVersion   string             `json:"service_version"`
	Host             string             `json:"host"`
	OnDemand         bool               `json:"on_demand"`
	LiveReview       bool               `json:"live_review"`
	Token            string             `json:"token"`
	TokenFile        string             `json:"token_file"`
	CAFile           string             `json:"ca_file"`
	Proxy            string             `json:"proxy"`
	CacheFile        string             `json:"cache_file"`
	Bootstrap        string             `json:"bootstrap"`
	StalenessMax     float64            `json:"staleness_max"`
	StalePolicy      pennon.StalePolicy `json:"stale_policy"`
	Polling          pennon.Polling     `json:"polling"`
	Exposures        pennon.Exposures   `json:"exposures"`
	ExposureCapacity int                `json:"exposure_capacity"`
	ConnectTimeout   *float64           `json:"connect_timeout"` // null does not wait
}

func (d *driver) connect(a arguments) (err error) {
	o := argument(a, 1, options{ConnectTimeout: new(float64), LiveReview: true})
	config := pennon.Config{
		URLs: argument[[]string](a, 0, nil), Environment: o.Environment, Application: o.Application, ClientID: o.ClientID,
		FallbackURLs: o.FallbackURLs, Service: o.Service, Host: o.Host, OnDemand: o.OnDemand, DisableLiveReview: !o.LiveReview,
		ServiceVersion: o.ServiceVersion, Token: o.Token, TokenFile: o.TokenFile, CAFile: o.CAFile, Proxy: o.Proxy,
		CacheFile: o.CacheFile, Bootstrap: []byte(o.Bootstrap),
		StalenessMax: seconds(o.StalenessMax), StalePolicy: o.StalePolicy, Polling: o.Polling,
		Exposures: o.Exposures, ExposureCapacity: o.ExposureCapacity,
	}
	if o.ConnectTimeout == nil {
		d.client, err = pennon.Start(config)
	} else {
		config.ConnectTimeout = seconds(*o.ConnectTimeout)
		d.client, err = pennon.Connect(context.Background(), config)
	}
	if err != nil {
		return err
	}
	d.client.OnChange(func(change pennon.Change) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.changed = append(d.changed, change.Flags...)
	})
	return nil
}
