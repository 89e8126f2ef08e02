// Package operator implements the comparisons and hashes of the policy language. Nothing that reads an attribute
// allocates or retains its argument, so that a caller's subject can stay on its stack.
package operator

import (
	"crypto/sha1"
	"encoding/binary"
	"math/bits"
	"unsafe"
)

// Algorithm is a bucketing algorithm. Its results never change.
type Algorithm uint8

// The algorithms of docs/reference/policies.md.
const (
	Murmur3V1 Algorithm = iota
	LaunchDarkly
	Unleash
	UnleashVariant
	FlagdV3
	FlagdV3Value
)

// Algorithms maps the names in policies to algorithms.
var Algorithms = map[string]Algorithm{
	"murmur3-v1":      Murmur3V1,
	"launchdarkly":    LaunchDarkly,
	"unleash":         Unleash,
	"unleash-variant": UnleashVariant,
	"flagd-v3":        FlagdV3,
	"flagd-v3-value":  FlagdV3Value,
}

const (
	unleashVariantSeed = 86028157

	cborUnsigned = 0
	cborNegative = 1
	cborText     = 3
	cborArray    = 4
)

// Bucket returns the bucket of a text, below total, which must not be 0.
func (a Algorithm) Bucket(salt, value string, total uint32) uint32 {
	var m murmur3
	switch a {
	case LaunchDarkly:
		return launchDarklyBucket(salt, value, total)
	case UnleashVariant:
		m.hash = unleashVariantSeed
		m.write(salt)
	case FlagdV3:
		m.writeCBORHead(cborArray, 2)
		m.writeCBORHead(cborText, uint64(len(salt)))
		m.write(salt)
		m.writeCBORHead(cborText, uint64(len(value)))
	case FlagdV3Value:
		m.writeCBORHead(cborText, uint64(len(salt)+len(value)))
		m.write(salt)
	default:
		m.write(salt)
	}
	m.write(value)
	if a == Unleash || a == UnleashVariant {
		return m.sum() % total
	}
	return scale(m.sum(), total)
}

// BucketInteger returns the bucket of an integer. Only CBOR distinguishes it from its digits.
func (a Algorithm) BucketInteger(salt string, value Integer, total uint32) uint32 {
	if a != FlagdV3Value || salt != "" {
		var digits [IntegerLenMax]byte
		return a.Bucket(salt, View(value.Append(digits[:0])), total)
	}
	var m murmur3
	if value.Negative {
		m.writeCBORHead(cborNegative, value.Magnitude-1)
	} else {
		m.writeCBORHead(cborUnsigned, value.Magnitude)
	}
	return scale(m.sum(), total)
}

// View returns bytes as a string without copying. They must not change while it is in use.
func View(bytes []byte) string {
	return unsafe.String(unsafe.SliceData(bytes), len(bytes))
}

func launchDarklyBucket(salt, value string, total uint32) uint32 {
	hash := sha1.New()
	hash.Write(unsafe.Slice(unsafe.StringData(salt), len(salt)))
	hash.Write(unsafe.Slice(unsafe.StringData(value), len(value)))
	var sum [sha1.Size]byte
	first60Bits := binary.BigEndian.Uint64(hash.Sum(sum[:0])) &^ 0xf
	bucket, _ := bits.Mul64(first60Bits, uint64(total))
	return uint32(bucket)
}

func scale(hash, total uint32) uint32 {
	return uint32(uint64(hash) * uint64(total) >> 32)
}

// murmur3 computes murmur3_x86_32 over several parts.
type murmur3 struct {
	hash uint32
	tail uint32 // the bytes of an incomplete block, the first one lowest
	len  uint32
}

func (m *murmur3) write(text string) {
	hash, tail, length := m.hash, m.tail, m.len
	for i := range len(text) {
		tail |= uint32(text[i]) << (length % 4 * 8)
		length++
		if length%4 == 0 {
			hash = bits.RotateLeft32(hash^scramble(tail), 13)*5 + 0xe6546b64
			tail = 0
		}
	}
	m.hash, m.tail, m.len = hash, tail, length
}

// writeCBORHead writes the shortest head of a CBOR item (RFC 8949).
func (m *murmur3) writeCBORHead(major byte, argument uint64) {
	info, size := byte(27), 8
	switch {
	case argument < 24:
		info, size = byte(argument), 0
	case argument < 1<<8:
		info, size = 24, 1
	case argument < 1<<16:
		info, size = 25, 2
	case argument < 1<<32:
		info, size = 26, 4
	}
	var head [9]byte
	binary.BigEndian.PutUint64(head[1:], argument)
	head[8-size] = major<<5 | info
	m.write(View(head[8-size:]))
}

func (m *murmur3) sum() uint32 {
	hash := m.hash ^ scramble(m.tail) ^ m.len
	hash = (hash ^ hash>>16) * 0x85ebca6b
	hash = (hash ^ hash>>13) * 0xc2b2ae35
	return hash ^ hash>>16
}

func scramble(block uint32) uint32 {
	return bits.RotateLeft32(block*0xcc9e2d51, 15) * 0x1b873593
}
