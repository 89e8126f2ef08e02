// Package textfile reads files as editors and shells save them.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"unicode/utf16"
	"unicode/utf8"
)

// ReadBytes reads a file of at most limit bytes.
func ReadBytes(path string, limit int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, limit+1))
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, limit)
	}
	return data, err
}

// Read reads a text file of at most limit bytes, as UTF-8.
func Read(path string, limit int64) ([]byte, error) {
	data, err := ReadBytes(path, limit)
	if err != nil {
		return nil, err
	}
	if data, err = Decode(data); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, nil
}

var errEncoding = errors.New("invalid text encoding; save it as UTF-8")

// Decode converts text to UTF-8 without a byte order mark. The text is UTF-8 unless its mark says UTF-16.
func Decode(data []byte) ([]byte, error) {
	var text []byte
	var isValid bool
	switch {
	case bytes.HasPrefix(data, []byte("\xff\xfe")):
		text, isValid = fromUTF16(data[2:], binary.LittleEndian)
	case bytes.HasPrefix(data, []byte("\xfe\xff")):
		text, isValid = fromUTF16(data[2:], binary.BigEndian)
	default:
		text = bytes.TrimPrefix(data, []byte("\ufeff"))
		isValid = utf8.Valid(text)
	}
	// A NUL means UTF-16 without a mark, UTF-32 or binary data.
	if !isValid || bytes.IndexByte(text, 0) >= 0 {
		return nil, errEncoding
	}
	return text, nil
}

func fromUTF16(data []byte, order binary.ByteOrder) (text []byte, isValid bool) {
	units := make([]uint16, len(data)/2)
	for i := range units {
		units[i] = order.Uint16(data[2*i:])
	}
	runes := utf16.Decode(units)
	// utf16.Decode silently replaces a lone surrogate, which then encodes differently.
	return []byte(string(runes)), len(data)%2 == 0 && slices.Equal(utf16.Encode(runes), units)
}
