package events

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
)

var plainID = regexp.MustCompile(`^[\w.:-]{1,64}$`)

// encodeID returns an application's id if nodes accept it, and otherwise a 64-bit hash. Web pages and the other clients
// do the same, so the result must never change.
func encodeID(id string) string {
	if plainID.MatchString(id) {
		return id
	}
	return fmt.Sprintf("%d-%d", hashID(id, 0x85ebca6b), hashID(id, 0xc2b2ae35))
}

func hashID(id string, factor uint32) uint32 {
	hash := uint32(1)
	for _, char := range id {
		hash = (hash ^ hash>>15 ^ uint32(char)) * factor
	}
	return hash
}

// idSource gives events their ids. Its zero value is ready to use.
type idSource struct {
	prefix string
	count  uint64
}

func (s *idSource) idOf(event *Event) string {
	if event.GivenID != "" {
		return encodeID(event.GivenID)
	}
	if s.prefix == "" {
		s.prefix = newPrefix()
	}
	s.count++
	return s.prefix + strconv.FormatUint(s.count, 10)
}

// newPrefix asks the operating system. A generator in this process would repeat itself in every copy of a restored
// memory image, as with Lambda's SnapStart.
func newPrefix() string {
	var random [16]byte
	if _, err := rand.Read(random[:]); err != nil {
		panic(err) // From Go 1.24, rand.Read does this itself.
	}
	return hex.EncodeToString(random[:]) + "-"
}
