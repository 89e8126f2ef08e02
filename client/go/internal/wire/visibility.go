package wire

import (
	"strings"

	"pennon/internal/rawjson"
)

// Visibility says which flags a browser may see, and has the metadata of flags. It never changes once it is decoded.
type Visibility struct {
	ServerOnly   map[string]bool
	Applications map[string]map[string]bool
	// Metadata is by flag, for those that have any.
	Metadata map[string]map[string]any
	// HasAnyApplication puts every flag in every application, for tests of applications.
	HasAnyApplication bool
}

// Knows reports whether a browser token can have this application, where "" is none.
func (v *Visibility) Knows(application string) bool {
	return application == "" || v.HasAnyApplication || v.Applications[application] != nil
}

// Shows reports whether a browser with this application sees a flag.
func (v *Visibility) Shows(flag, application string) bool {
	return !v.ServerOnly[flag] && (application == "" || v.HasAnyApplication || v.Applications[application][flag])
}

func (d *decoder) visibility(fields rawjson.Members) *Visibility {
	v := &Visibility{ServerOnly: d.set(fields.Take("server_only")), Applications: map[string]map[string]bool{}}
	for _, application := range d.Object(fields.Take("applications")) {
		v.Applications[strings.Clone(application.Name)] = d.set(application)
	}
	if metadata := fields.Take("metadata"); metadata.Value != "" {
		if err := rawjson.Unmarshal(string(metadata.Value), &v.Metadata); err != nil {
			d.Fail("invalid metadata: %v", err)
		}
	}
	return v
}

func (d *decoder) set(f rawjson.Field) map[string]bool {
	set := map[string]bool{}
	for _, name := range d.Texts(f) {
		set[strings.Clone(name)] = true
	}
	return set
}
