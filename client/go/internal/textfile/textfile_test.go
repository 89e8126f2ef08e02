package textfile

import (
	"encoding/hex"
	"strings"
	"testing"

	"pennon/internal/kit"
)

func TestOnlyTheByteOrderMarkChoosesTheEncoding(t *testing.T) {
	type file struct {
		Cases []struct {
			Why, Hex string
			Text     *string
		}
	}
	for _, one := range kit.Decode[file](t, kit.Read(t, kit.Path("client/conformance/text-files.json"))).Cases {
		data, err := hex.DecodeString(one.Hex)
		if err != nil {
			t.Fatal(err)
		}
		text, err := Decode(data)
		isRefused := err != nil && strings.Contains(err.Error(), "save it as UTF-8")
		if one.Text == nil && !isRefused || one.Text != nil && (err != nil || string(text) != *one.Text) {
			t.Errorf("%s: got %q, %v", one.Why, text, err)
		}
	}
}
