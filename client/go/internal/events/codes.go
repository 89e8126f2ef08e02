package events

import "strings"

const (
	codeUnknownField = "unknown-field"
	codeFutureTime   = "future-time"
)

// rejectionCode falls back to the wording of nodes up to release 0.3.0, which send no code.
func (r result) rejectionCode() string {
	switch {
	case r.Code != "":
		return r.Code
	case strings.HasPrefix(r.Detail, "unknown field"):
		return codeUnknownField
	case strings.HasPrefix(r.Detail, "at is in the future"):
		return codeFutureTime
	}
	return ""
}
