package wire

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// ErrTooLong means that an event exceeds the size limit.
var ErrTooLong = errors.New("a message exceeds the size limit")

// EventReader splits a stream into Server-Sent Events.
type EventReader struct {
	source *bufio.Reader
	limit  int
}

// NewEventReader reads events of at most limit bytes.
func NewEventReader(source io.Reader, limit int) *EventReader {
	return &EventReader{bufio.NewReaderSize(source, 32<<10), limit}
}

// Next returns the next complete event that has data.
func (r *EventReader) Next() (name string, data []byte, err error) {
	for {
		line, err := r.line(r.limit - len(data))
		if err != nil {
			return "", nil, err
		}
		field, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch {
		case len(line) == 0 && data != nil:
			return name, data, nil
		case len(line) == 0:
			name = ""
		case string(field) == "event":
			name = string(value)
		case string(field) == "data" && data == nil:
			data = value
		case string(field) == "data":
			data = append(append(data, '\n'), value...)
		}
	}
}

func (r *EventReader) line(limit int) (line []byte, err error) {
	for err = bufio.ErrBufferFull; err == bufio.ErrBufferFull; {
		var part []byte
		part, err = r.source.ReadSlice('\n')
		if len(line)+len(part) > limit {
			return nil, ErrTooLong
		}
		line = append(line, part...)
	}
	return bytes.TrimRight(line, "\r\n"), err
}
