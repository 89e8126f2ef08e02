package events

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"pennon/internal/host"
)

// attributeLenMax is the longest attribute of an outcome that a node stores.
const attributeLenMax = 1024

// outcomeAttributes copies the strings, numbers and booleans of an outcome as text.
func outcomeAttributes(given map[string]any) map[string]string {
	if len(given) == 0 {
		return nil
	}
	texts := make(map[string]string, len(given))
	for name, raw := range given {
		value, _ := host.Read(raw)
		if value.IsScalar() && len(value.Text) <= attributeLenMax {
			texts[strings.Clone(name)] = attributeText(value)
		}
	}
	return texts
}

func attributeText(value host.Value) string {
	if integer, ok := value.Integer(); ok {
		return string(integer.Append(nil))
	}
	switch value.Kind {
	case host.Boolean:
		return strconv.FormatBool(value.Bool())
	case host.Float:
		return strconv.FormatFloat(value.Float(), 'f', -1, 64)
	}
	return strings.Clone(value.Text)
}

// hasWithheld reports whether a node must first say which attributes it stores.
func (b batch) hasWithheld() bool {
	return slices.ContainsFunc(b, func(n *numbered) bool { return len(n.Withheld) > 0 })
}

// disclose adds the attributes that the response to an empty batch names, and forgets the others.
func (b batch) disclose(response []byte) error {
	var decoded struct {
		Names []string `json:"outcome_attributes"`
	}
	if err := json.Unmarshal(response, &decoded); err != nil {
		return err
	}
	for _, n := range b {
		kept := n.Withheld
		n.Withheld = nil
		maps.DeleteFunc(kept, func(name, _ string) bool { return !slices.Contains(decoded.Names, name) })
		if len(kept) > 0 {
			// It has only strings and finite numbers.
			n.encoded, _ = json.Marshal(struct {
				*numbered
				Attributes map[string]string `json:"attributes"`
			}{n, kept})
		}
	}
	return nil
}
