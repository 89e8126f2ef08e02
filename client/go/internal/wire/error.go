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
	var problem struct{ Title, Detail string }
	_ = json.Unmarshal(body, &problem) // A proxy's error page has no details.
	reason := http.StatusText(status)
	for _, text := range []string{problem.Title, problem.Detail} {
		if text != "" {
			reason = text
		}
	}
	err := Errorf(Refused, "%s: %.500s (%d)", path, reason, status)
	err.Status = status
	err.IsFromNode = header.Get("Pennon-Version") != "" || strings.HasPrefix(header.Get("Content-Type"), "application/problem+json")
	if seconds, invalid := strconv.ParseUint(header.Get("Retry-After"), 10, 32); invalid == nil {
		delay := time.Duration(seconds) * time.Second
		err.RetryAfter = &delay
	}
	return err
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
