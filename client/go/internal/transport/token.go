package transport

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"

	"pennon/internal/textfile"
)

const tokenFileSizeMax = 64 << 10

// Token is a fixed token, one from a file, or none.
type Token struct {
	// OnChange is called when Reload has found a new token. Set it before the first request.
	OnChange func()

	file   string
	logger *slog.Logger
	value  atomic.Pointer[string]

	mu        sync.Mutex // serializes Reload
	isFailing bool
}

// NewToken reads the file only if text is empty.
func NewToken(text, file string, logger *slog.Logger) (t *Token, err error) {
	t = &Token{logger: logger}
	if text == "" && file != "" {
		t.file = file
		text, err = t.read()
	} else {
		text, err = cleanToken(text)
	}
	t.value.Store(&text)
	return t, err
}

func cleanToken(text string) (string, error) {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if strings.ContainsFunc(text, unicode.IsControl) {
		return "", errors.New("the token contains an invalid character")
	}
	return text, nil
}

func (t *Token) read() (string, error) {
	data, err := textfile.Read(t.file, tokenFileSizeMax)
	if err != nil {
		return "", fmt.Errorf("cannot read the token file: %w", err)
	}
	text, err := cleanToken(string(data))
	if err == nil && text == "" {
		return "", fmt.Errorf("the token file %s is empty", t.file)
	}
	return text, err
}

// Reload reads the file again. If that fails, the old token stays.
func (t *Token) Reload() {
	if t.file == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	text, err := t.read()
	if err != nil && !t.isFailing {
		t.logger.Warn("keeping the old token", "error", err)
	}
	if t.isFailing = err != nil; err == nil && text != *t.value.Swap(&text) {
		t.OnChange()
	}
}
