package wire

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// ErrorKind says how a request failed.
type ErrorKind uint8

// The kinds of failures.
const (
	Protocol    ErrorKind = iota // the response was invalid
	Unreachable                  // there was no response
	Untrusted                    // the TLS handshake failed
	Timeout
	Refused // the response has an error status
)

// Error is a failed request.
type Error struct {
	Kind       ErrorKind
	Err        error
	Endpoint   string
	Status     int
	RetryAfter *time.Duration
	// IsFromNode is false if a proxy may have made the response.
	IsFromNode bool
}

// Errorf makes an Error.
func Errorf(kind ErrorKind, format string, arguments ...any) *Error {
	return &Error{Kind: kind, Err: fmt.Errorf(format, arguments...)}
}

// Refusal reads an error response.
func Refusal(path string, status int, header http.Header, body []byte) *Error {
	var problem struct{ Type, Title, Detail string }
	_ = json.Unmarshal(body, &problem) // A proxy's error page has no details.
	reason := http.StatusText(status)
	for _, text := range []string{problem.Title, problem.Detail} {
		if text != "" {
			reason = text
		}
	}
	// A proxy may remove headers that it does not know.
	isFromNode := header.Get("Pennon-Node") != "" || header.Get("Pennon-Version") != "" || strings.HasPrefix(problem.Type, "/problems/")
	if !isFromNode {
		reason = proxyReason(status, header, reason)
	}
	err := Errorf(Refused, "%s: %.500s (%d)", path, reason, status)
	err.Status = status
	err.IsFromNode = isFromNode
	if seconds, invalid := strconv.ParseUint(header.Get("Retry-After"), 10, 32); invalid == nil {
		delay := time.Duration(seconds) * time.Second
		err.RetryAfter = &delay
	}
	return err
}

func proxyReason(status int, header http.Header, reason string) string {
	// The query of a sign-in page can hold a secret.
	if target, _, _ := strings.Cut(header.Get("Location"), "?"); status/100 == 3 && target != "" {
		reason = fmt.Sprintf("it redirects to %.300s, and redirects are not followed", target)
	}
	name := header.Get("Server")
	if name != "" {
		name = fmt.Sprintf(" (%.100s)", name)
	}
	return "a proxy" + name + " responded instead of a node: " + reason
}

// IsDenied reports whether the token is missing, unknown or not allowed to do this.
func (e *Error) IsDenied() bool {
	return e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
}

func (e *Error) Unwrap() error { return e.Err }

func (e *Error) Error() string {
	// Parts of the text come from the other side, and must not control a terminal.
	text := strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return unicode.ReplacementChar
		}
		return r
	}, e.Err.Error())
	if e.Endpoint == "" {
		return text
	}
	return text + " [" + e.Endpoint + "]"
}
