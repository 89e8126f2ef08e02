package wire

import (
	"time"

	"pennon/internal/eval"
	"pennon/internal/rawjson"
)

// Proposal starts, renews or ends a live review.
type Proposal struct {
	ID       string
	Lease    time.Duration
	Flags    []string
	Upserts  []rawjson.Value
	Removals []eval.Key
}

// DecodeProposal reads Message.Proposal.
func DecodeProposal(data []byte) (Proposal, error) {
	d := newDecoder(data)
	p := Proposal{
		ID:       d.text("id"),
		Lease:    d.millis(d.fields.Take("lease_ms")),
		Flags:    d.Texts(d.fields.Take("flags")),
		Upserts:  d.Items(d.fields.Take("upserts")),
		Removals: rawjson.List(&d.Reader, d.fields.Take("removals"), d.removal),
	}
	return p, d.Err
}
