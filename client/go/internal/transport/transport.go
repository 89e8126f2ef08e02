// Package transport makes a client's HTTP requests. It decides nothing: callers choose endpoints, timeouts and retries.
package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"pennon/internal/events"
	"pennon/internal/session"
	"pennon/internal/wire"
)

const (
	stateFormat      = "3"
	responseLenMax   = 1 << 20
	idleTimeMax      = 10 * time.Second
	headerEncodings  = "Pennon-Encodings"
	headerNeedsNewer = "Pennon-Needs-Upgrade"
)

// Settings identify a client to the nodes.
type Settings struct {
	Endpoints   []string
	Environment string
	Application string
	ClientID    string
	Service     string
	Host        string
	OnDemand    bool
	Token       *Token
	TLS         *tls.Config
	CAFile      string
	Proxy       *url.URL

	ServiceVersion    string // empty if it is unknown
	DisableLiveReview bool
}

// Transport is safe for concurrent use. It follows no redirects, so a token goes only to the configured endpoints.
type Transport struct {
	Settings
	// AcceptsUsage describes the node that last answered a stream or poll.
	AcceptsUsage atomic.Bool

	instance string
	// single opens a connection for each request, so that it reports each step and is never retried unnoticed.
	single connections
	pooled connections
}

// New opens no connection yet.
func New(settings Settings) *Transport {
	newHTTP := func(isPooled bool) *http.Transport {
		return &http.Transport{
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				return dial(ctx, settings.Proxy, address)
			},
			TLSClientConfig:        settings.TLS,
			TLSHandshakeTimeout:    dialTimeMax,
			IdleConnTimeout:        idleTimeMax,
			MaxResponseHeaderBytes: responseLenMax,
			DisableKeepAlives:      !isPooled,
		}
	}
	t := &Transport{Settings: settings, instance: strconv.FormatUint(rand.Uint64(), 10)}
	t.single.Store(newHTTP(false))
	t.pooled.Store(newHTTP(true))
	return t
}

// Close closes the idle connections.
func (t *Transport) Close() { t.pooled.Load().CloseIdleConnections() }

type request struct {
	endpoint int
	resource string
	query    url.Values
	header   http.Header
	body     []byte // nil for a GET
}

// do returns a response with status 2xx or 304.
func (t *Transport) do(ctx context.Context, via *connections, r request) (*http.Response, *wire.Error) {
	path := "/v1/environments/" + url.PathEscape(t.Environment) + "/" + r.resource
	target, method := t.Endpoints[r.endpoint]+path, http.MethodPost
	if r.body == nil {
		target, method = target+"?"+strings.ReplaceAll(r.query.Encode(), "+", "%20"), http.MethodGet
	} else {
		r.header.Set("Content-Type", "application/json")
	}
	outgoing, err := http.NewRequestWithContext(ctx, method, target, bytes.NewReader(r.body))
	if err != nil {
		return nil, &wire.Error{Kind: wire.Protocol, Err: err}
	}
	outgoing.Header = r.header
	outgoing.Header.Set("User-Agent", userAgent)
	outgoing.Header.Set("Pennon-Client-Instance", t.instance)
	outgoing.Header.Set("Pennon-State-Format", stateFormat)
	if t.OnDemand {
		outgoing.Header.Set("Pennon-On-Demand", "1")
	}
	if token := *t.Token.value.Load(); token != "" {
		outgoing.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := t.roundTrip(via, outgoing)
	if err != nil {
		return nil, noResponse(err)
	}
	if response.StatusCode/100 == 2 || response.StatusCode == http.StatusNotModified {
		return response, nil
	}
	body, _ := readBody(response, responseLenMax) // The status says enough without it.
	refusal := wire.Refusal(path, response.StatusCode, response.Header, body)
	if refusal.IsDenied() {
		t.Token.Reload()
	}
	return nil, refusal
}

func noResponse(err error) *wire.Error {
	if errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)) {
		return &wire.Error{Kind: wire.Untrusted, Err: err}
	}
	return &wire.Error{Kind: wire.Unreachable, Err: err}
}

func readBody(response *http.Response, limit int) ([]byte, *wire.Error) {
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, int64(limit)+1))
	if err != nil {
		return nil, wire.Errorf(wire.Unreachable, "the response was cut off: %w", err)
	}
	if len(body) > limit {
		return nil, wire.Errorf(wire.Protocol, "the response is larger than %d bytes", limit)
	}
	return body, nil
}

func (t *Transport) post(ctx context.Context, r request) ([]byte, *wire.Error) {
	response, err := t.do(ctx, &t.pooled, r)
	if err != nil {
		return nil, err
	}
	return readBody(response, responseLenMax)
}

func encode(value map[string]any) []byte {
	body, _ := json.Marshal(value) // It has only strings, booleans and integers.
	return body
}

// Probe asks whether a node is fresh. It does not identify the client, so the node expects no receipts.
func (t *Transport) Probe(ctx context.Context, endpoint int) session.ProbeResult {
	outgoing, err := http.NewRequestWithContext(ctx, http.MethodGet, t.Endpoints[endpoint]+"/readyz?for=stream", nil)
	if err != nil {
		return session.ProbeFailed
	}
	response, err := t.roundTrip(&t.single, outgoing)
	if err != nil {
		return session.ProbeFailed
	}
	response.Body.Close()
	return session.ProbeResultOf(response.StatusCode, response.Header.Get("Pennon-Version") != "")
}

// Acknowledge sends a receipt. While flags are blocked, it names the last version at which none were.
func (t *Transport) Acknowledge(ctx context.Context, receipt session.Effect) *wire.Error {
	header := http.Header{}
	if receipt.Readable != receipt.Version {
		header.Set(headerNeedsNewer, strconv.FormatUint(receipt.Version, 10))
	}
	body := encode(map[string]any{"client": t.ClientID, "version": receipt.Readable})
	_, err := t.post(ctx, request{endpoint: receipt.Endpoint, resource: "receipts", header: header, body: body})
	return err
}

// Upload implements events.Send.
func (t *Transport) Upload(ctx context.Context, upload events.Upload) (response []byte, mayHaveArrived bool, err *wire.Error) {
	header := http.Header{}
	if upload.TriedFor > 0 {
		header.Set("Pennon-Tried-For", fmt.Sprintf("%dms", upload.TriedFor.Milliseconds()))
	}
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	response, err = t.post(ctx, request{endpoint: upload.Endpoint, resource: upload.Collection, header: header, body: upload.Body})
	if err == nil {
		return response, true, nil
	}
	err.Endpoint = t.Endpoints[upload.Endpoint]
	return nil, connected.Load() && err.Status != http.StatusTooManyRequests && !err.IsDenied(), err
}
