package transport

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"

	"pennon/internal/review"
	"pennon/internal/usage"
	"pennon/internal/wire"
)

const (
	headerUsage      = "Pennon-Usage"
	usageLevelCounts = 2
	userAgent        = "pennon-go/0.8.0"
)

// usageHeader has the headers of streams, polls and usage reports.
func (t *Transport) usageHeader() http.Header {
	header := http.Header{
		headerUsage:      {strconv.Itoa(usageLevelCounts)},
		"Pennon-Service": {percentEncode(usage.Cut(t.Service))},
		"Pennon-Host":    {percentEncode(usage.Cut(t.Host))},
	}
	if t.ServiceVersion != "" {
		header.Set("Pennon-Service-Version", percentEncode(usage.Cut(t.ServiceVersion)))
	}
	return header
}

func percentEncode(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// ReportUsage sends the counts.
func (t *Transport) ReportUsage(ctx context.Context, endpoint int, report usage.Report) (usage.Outcome, *wire.Error) {
	body := map[string]any{"flags": []string{}, "client": t.ClientID, "counts": report.Counts, "lost": report.Lost, "closing": report.Closing}
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	// An idle connection may be dead, which would make the report uncertain.
	response, err := t.do(ctx, &t.single, request{endpoint: endpoint, resource: "usage", header: t.usageHeader(), body: encode(body)})
	switch {
	case err == nil:
		response.Body.Close()
		return usage.Counted, nil
	case !connected.Load() || countedNothing(err):
		return usage.NotCounted, err
	}
	return usage.Uncertain, err
}

// ReportProposals sends the counts of live reviews.
func (t *Transport) ReportProposals(ctx context.Context, endpoint int, counts []review.Count) *wire.Error {
	body := encode(map[string]any{"flags": []string{}, "client": t.ClientID, "proposals": counts})
	_, err := t.post(ctx, request{endpoint: endpoint, resource: "usage", header: t.usageHeader(), body: body})
	return err
}

func countedNothing(err *wire.Error) bool {
	switch err.Status {
	case http.StatusNotFound, http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	case http.StatusServiceUnavailable:
		return err.IsFromNode
	}
	return err.IsDenied()
}
