package wire

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestEventReader(t *testing.T) {
	for input, want := range map[string]string{
		"event: a\nid: 1\ndata: x\n\n":             "a=x ",
		"event:a\r\ndata:x\r\ndata: y\r\n\r\n":     "a=x\ny ",
		": comment\n\nevent: a\n\ndata: x\n\n":     "=x ",
		"event: a\ndata: x\n\nevent: b\ndata: y\n": "a=x ",
	} {
		reader, got := NewEventReader(iotest.OneByteReader(strings.NewReader(input)), 100), ""
		name, data, err := reader.Next()
		for ; err == nil; name, data, err = reader.Next() {
			got += fmt.Sprintf("%s=%s ", name, data)
		}
		if got != want || !errors.Is(err, io.EOF) {
			t.Errorf("%q: got %q, %v", input, got, err)
		}
	}
}

func TestEventsHaveASizeLimit(t *testing.T) {
	for _, input := range []string{strings.Repeat("x", 101), strings.Repeat("data: x\n", 100)} {
		if _, _, err := NewEventReader(strings.NewReader(input), 100).Next(); !errors.Is(err, ErrTooLong) {
			t.Errorf("%q: got %v", input, err)
		}
	}
}
