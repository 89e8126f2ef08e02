// Package textfile reads files as editors and shells save them.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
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

// Decode converts UTF-8 or UTF-16, with or without a byte order mark, to UTF-8 without one.
func Decode(data []byte) ([]byte, error) {
	if len(data) >= 2 {
		switch first, second := data[0], data[1]; {
		case first == 0xff && second == 0xfe, first != 0 && second == 0:
			data = fromUTF16(data, binary.LittleEndian)
		case first == 0xfe && second == 0xff, first == 0 && second != 0:
			data = fromUTF16(data, binary.BigEndian)
		}
	}
	if !utf8.Valid(data) {
		return nil, errors.New("the text is not UTF-8 or UTF-16")
	}
	return bytes.TrimPrefix(data, []byte("\ufeff")), nil
}

func fromUTF16(data []byte, order binary.ByteOrder) []byte {
	units := make([]uint16, len(data)/2)
	for i := range units {
		units[i] = order.Uint16(data[2*i:])
	}
	return []byte(string(utf16.Decode(units)))
}
