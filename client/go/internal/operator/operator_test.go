package operator

import (
	"bytes"
	"net/netip"
	"testing"

	"pennon/internal/kit"
)

func TestTheLowercaseTableIsTheKits(t *testing.T) {
	if !bytes.Equal(lowercaseJSON, kit.Read(t, kit.Path("client/conformance/lowercase.json"))) {
		t.Fatal("copy client/conformance/lowercase.json to this package")
	}
}

// FuzzAttributes compares parseAddress with netip, and runs the other parsers.
func FuzzAttributes(f *testing.F) {
	for _, text := range []string{
		"1.2.3.4", "01.2.3.4", "::", "1::", "1:2:3:4:5:6:7::", "1:2:3:4::5:6:7:8", "::ffff:1.2.3.4", "1.2.3.4::", "1:2:3:4:5:6:1.2.3.4",
		"fe80::1%eth0", ":::", "1::2::3", "v1.2.3-rc.1+b", "2030-01-01 00:00:60.5+01:00", "2030-01-01T00:00+0100", "-1.5e3",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want, err := netip.ParseAddr(text)
		if got, ok := parseAddress(text); ok != (err == nil && want.Zone() == "") || ok && got != want.Unmap() {
			t.Errorf("%q: got %v, %v; want %v, %v", text, got, ok, want, err)
		}
		ParseLenientInstant(text)
		if version, ok := ParseVersion(text, true); ok && version.Compare(&version) != 0 {
			t.Errorf("%q differs from itself", text)
		}
	})
}
