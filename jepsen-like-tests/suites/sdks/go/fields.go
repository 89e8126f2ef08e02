package main

import "pennon"

// fields is a result under the names of the Python client.
type fields map[string]any

func (f fields) setIf(isPresent bool, name string, value any) {
	if isPresent {
		f[name] = value
	}
}

func detailsFields(d pennon.Details) fields {
	f := fields{"reason": d.Reason, "enabled": d.Enabled, "exposure_due": d.ExposureDue, "config_version": d.ConfigVersion, "fresh": d.Fresh}
	for name, text := range map[string]string{"variant": d.Variant, "rule_id": d.RuleID, "experiment": d.Experiment, "detail": d.Detail} {
		f.setIf(text != "", name, text)
	}
	f.setIf(d.Value.Exists(), "value", d.Value)
	f.setIf(d.HasBucket, "bucket", d.Bucket)
	f.setIf(d.Reason != pennon.ReasonNotReady, "version", d.Version)
	f.setIf(d.Age != pennon.AgeUnknown, "age", d.Age.Seconds())
	return f
}

func statusFields(s pennon.Status) fields {
	f := fields{
		"fresh": s.Fresh, "endpoint": s.Endpoint, "connected": s.Connected, "polling": s.Polling,
		"acknowledged": s.Acknowledged, "failures": s.Failures, "token_rejected": s.TokenRejected,
		"needs_upgrade":   append([]string{}, s.NeedsUpgrade...),
		"events_recorded": s.EventsRecorded, "events_sent": s.EventsSent,
		"events_rejected": s.EventsRejected, "events_dropped": s.EventsDropped,
	}
	f.setIf(s.Ready, "version", s.Version)
	f.setIf(s.Age != pennon.AgeUnknown, "age", s.Age.Seconds())
	f.setIf(s.LastHTTPStatus != 0, "last_http_status", s.LastHTTPStatus)
	for name, err := range map[string]error{"last_error": s.LastError, "cache_warning": s.CacheWarning} {
		if err != nil {
			f[name] = err.Error()
		}
	}
	return f
}
