package cache

import (
	"bytes"
	"encoding/json"
	"fmt"

	"pennon/internal/session"
	"pennon/internal/textfile"
)

// BootstrapAny is Bootstrap for data of any environment and application.
func BootstrapAny(data []byte) (*session.Stored, error) {
	// These errors are ignored, because Bootstrap finds the same faults and names them.
	text, _ := textfile.Decode(data)
	if bytes.HasPrefix(text, []byte(magic)) {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	var fields struct{ Environment, Application, Detail string }
	_ = json.Unmarshal(text, &fields)

	if fields.Environment == "" && fields.Detail != "" {
		return nil, fmt.Errorf("expected a snapshot, found an error response: %s", fields.Detail)
	}
	return Bootstrap(data, Identity{Environment: fields.Environment, Application: fields.Application})
}
