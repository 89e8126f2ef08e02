package transport

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"

	"pennon/internal/session"
	"pennon/internal/wire"
)

const eventStream = "text/event-stream"

// Report is an event of a stream or poll. Decode, if set, gives its message, or nil for one to ignore. The receiver
// decodes, so that the time this takes does not count as the node's silence.
type Report struct {
	session.Event
	Decode func() (*wire.Message, error)
}

// Subscribe performs a Connect or Poll effect, until it fails or the context ends. report must return only after the
// receiver has read its clock, because ages are counted from before the request is written.
func (t *Transport) Subscribe(ctx context.Context, effect session.Effect, needsUpgrade bool, report func(Report)) {
	tell := func(kind session.EventKind, decode func() (*wire.Message, error)) {
		report(Report{session.Event{Kind: kind, Attempt: effect.Attempt}, decode})
	}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeStart: func() { tell(session.Reached, nil) },
		GotConn:           func(httptrace.GotConnInfo) { tell(session.Requested, nil) },
	})
	response, err := t.do(ctx, &t.single, t.subscription(effect, needsUpgrade))
	if err == nil {
		t.AcceptsUsage.Store(response.Header.Get(headerUsage) != "")
		if effect.Kind == session.Poll {
			err = t.readPoll(response, tell)
		} else {
			err = readStream(response, tell)
		}
	}
	if err != nil {
		report(Report{Event: session.Event{Kind: session.Failed, Attempt: effect.Attempt, Err: err}})
	}
}

func (t *Transport) subscription(effect session.Effect, needsUpgrade bool) request {
	r := request{endpoint: effect.Endpoint, query: url.Values{"client": {t.ClientID}}, header: t.usageHeader()}
	encodings := "tables, edits, visibility"
	if effect.Kind == session.Connect && !t.DisableLiveReview {
		encodings += ", proposals"
	}
	r.header.Set(headerEncodings, encodings)
	if t.Application != "" {
		r.query.Set("app", t.Application)
	}
	version := strconv.FormatUint(effect.Version, 10)
	if effect.Resumes {
		r.query.Set("since", version)
	}
	if effect.ClusterID != "" {
		r.query.Set("cluster", effect.ClusterID)
	}
	if effect.Kind == session.Connect {
		r.resource = "stream"
		r.header.Set("Accept", eventStream)
		r.header.Set("Accept-Encoding", "identity") // A proxy that compresses also buffers.
		return r
	}
	r.resource = "snapshot"
	r.query.Set("consistency", "stale")
	r.header.Set("Accept", "application/json")
	if effect.Resumes {
		r.header.Set("If-None-Match", `"`+version+`"`)
	}
	if needsUpgrade {
		r.header.Set(headerNeedsNewer, version)
	}
	return r
}

type teller func(session.EventKind, func() (*wire.Message, error))

func (t *Transport) readPoll(response *http.Response, tell teller) *wire.Error {
	body, err := readBody(response, wire.MessageLenMax)
	if err == nil {
		tell(session.Polled, func() (*wire.Message, error) {
			return wire.DecodePoll(response.StatusCode, response.Header, body, t.Environment)
		})
	}
	return err
}

func readStream(response *http.Response, tell teller) *wire.Error {
	defer response.Body.Close()
	if found := response.Header.Get("Content-Type"); !strings.HasPrefix(found, eventStream) {
		return wire.Errorf(wire.Protocol, "the response is %.100q, not an event stream", found)
	}
	source := &progressReader{source: response.Body, onProgress: func() { tell(session.Bytes, nil) }}
	reader := wire.NewEventReader(source, wire.MessageLenMax)
	for {
		source.isInMessage = false
		name, data, err := reader.Next()
		switch {
		case errors.Is(err, io.EOF):
			return wire.Errorf(wire.Unreachable, "the node ended the stream unexpectedly")
		case errors.Is(err, wire.ErrTooLong):
			return &wire.Error{Kind: wire.Protocol, Err: err}
		case err != nil:
			return wire.Errorf(wire.Unreachable, "the stream was cut off: %w", err)
		}
		tell(session.Message, func() (*wire.Message, error) { return wire.DecodeEvent(name, data) })
	}
}

// progressReader reports the reads that did not complete a message.
type progressReader struct {
	source      io.Reader
	onProgress  func()
	isInMessage bool
}

func (r *progressReader) Read(into []byte) (int, error) {
	if r.isInMessage {
		r.onProgress()
	}
	r.isInMessage = true
	return r.source.Read(into)
}
