package pennontest_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"pennon"
	"pennon/internal/kit"
	"pennon/pennontest"
)

// snapshotFile is from a node. checkout.new-ui is on in Germany, and is a prerequisite of checkout.express.
const snapshotFile = "../testdata/flags.json"

var german = pennon.Subject{Key: "ada", Attributes: map[string]any{"country": "DE"}}

func saved(t *testing.T, data []byte) string {
	path := filepath.Join(t.TempDir(), "flags.json")
	expect(t, os.WriteFile(path, data, 0o600), nil)
	return path
}

func TestAFileIsFreshAndHasItsRules(t *testing.T) {
	flags := pennontest.FromFile(t, snapshotFile)
	details := flags.Details("checkout.new-ui", german)
	expect(t, []any{details.Variant, details.Reason, details.Fresh, details.Version}, []any{"on", pennon.ReasonRuleMatch, true, uint64(5)})
	expect(t, flags.IsEnabled("checkout.new-ui", ada), false)
	expect(t, flags.Close(), nil)
}

func TestAFileTakesAStalePolicy(t *testing.T) {
	flags := pennontest.FromFileWithPolicy(t, snapshotFile, pennon.ReturnDefault)
	flags.SetStale(true)
	expect(t, flags.Details("checkout.new-ui", german).Reason, pennon.ReasonStale)
}

func TestASetValueReplacesTheFilesFlagAlsoAsAPrerequisite(t *testing.T) {
	flags := pennontest.FromFile(t, snapshotFile)
	flags.Set("checkout.new-ui", pennontest.Flag{Value: false, Subjects: map[string]any{"bob": true}})
	for _, flag := range []string{"checkout.new-ui", "checkout.express"} {
		expect(t, []bool{flags.IsEnabled(flag, german), flags.IsEnabled(flag, bob)}, []bool{false, true})
	}
	flags.Set("checkout.new-ui", "another type")
	expect(t, flags.Details("checkout.new-ui", ada).Variant, "value")
}

func TestRemoveHidesTheFilesFlag(t *testing.T) {
	flags := pennontest.FromFile(t, snapshotFile)
	var changed []string
	flags.OnChange(func(change pennon.Change) { changed = change.Flags })
	flags.Remove("checkout.new-ui")
	expect(t, flags.Details("checkout.new-ui", german).Reason, pennon.ReasonFlagNotFound)
	expect(t, changed, []string{"checkout.express", "checkout.new-ui"})
}

func TestAFileLoadsAsPeopleSaveIt(t *testing.T) {
	clean := kit.Read(t, snapshotFile)
	var indented bytes.Buffer
	expect(t, json.Indent(&indented, clean, "", "  "), nil)
	windows := "\ufeff" + strings.ReplaceAll(indented.String()+"\n", "\n", "\r\n")
	var powerShell []byte
	for _, unit := range utf16.Encode([]rune(windows)) {
		powerShell = binary.LittleEndian.AppendUint16(powerShell, unit)
	}
	for name, data := range map[string][]byte{
		"a byte order mark and CRLF": []byte(windows),
		"UTF-16":                     powerShell,
		"another environment":        bytes.Replace(clean, []byte("production"), []byte("staging"), 1),
	} {
		t.Run(name, func(t *testing.T) {
			expect(t, pennontest.FromFile(t, saved(t, data)).IsEnabled("checkout.express", german), true)
		})
	}
}

func TestACacheFileLoads(t *testing.T) {
	expect(t, len(pennontest.FromFile(t, "../testdata/cache-format-1").AllFlags(ada)) > 0, true)
}

type lastFailure struct {
	testing.TB
	message string
}

func (f *lastFailure) Fatalf(format string, arguments ...any) {
	f.message = fmt.Sprintf(format, arguments...)
}

func TestAnUnusableFileFailsTheTestWithTheCause(t *testing.T) {
	clean := kit.Read(t, snapshotFile)
	for want, path := range map[string]string{
		"no such file":                 filepath.Join(t.TempDir(), "absent.json"),
		"it is empty":                  saved(t, nil),
		"unexpected end of JSON":       saved(t, clean[:100]),
		"save it as UTF-8":             saved(t, []byte("{\"zo\xeb\": 1}")),
		"there is no environment nope": saved(t, []byte(`{"code":"not-found","status":404,"detail":"there is no environment nope"}`)),
		"Rust, Python or JavaScript":   saved(t, []byte("PNCACHE\n\x00")),
		"Pennon-Encodings: tables":     saved(t, bytes.Replace(clean, []byte(`"op":"in"`), []byte(`"op":"matches"`), 1)),
		"Pennon-State-Format: 3":       saved(t, bytes.Replace(clean, []byte(`"salt":"`), []byte(`"salt":"pennon:needs-state-format-`), 1)),
	} {
		failed := &lastFailure{TB: t}
		pennontest.FromFile(failed, path)
		if !strings.Contains(failed.message, want) || !strings.Contains(failed.message, path) {
			t.Errorf("got %q, want %q", failed.message, want)
		}
	}
}
