package eval

import (
	"encoding/binary"
	"encoding/hex"
	"math/bits"
)

// The constants of the XXH3 specification.
const (
	prime32a = 0x9e3779b1
	prime32b = 0x85ebca77
	prime32c = 0xc2b2ae3d
	prime64a = 0x9e3779b185ebca87
	prime64b = 0xc2b2ae3d27d4eb4f
	prime64c = 0x165667b19e3779f9
	prime64d = 0x85ebca77c2b2ae63
	prime64e = 0x27d4eb2f165667c5

	stripeLen       = 64
	stripesPerBlock = 16
)

var xxh3Secret, _ = hex.DecodeString("" +
	"b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221" +
	"b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8" +
	"a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb" +
	"170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e")

// xxh3 computes XXH3-128 of a text that is empty or longer than 240 bytes. Units need no other lengths.
func xxh3(text string) Digest {
	if text == "" {
		return Digest{0x99aa06d3014798d8, 0x6001c324468d497f}
	}
	input, secret := []byte(text), xxh3Secret
	lanes := xxh3Lanes{prime32c, prime64a, prime64b, prime64c, prime64d, prime32b, prime64e, prime32a}
	for stripe := range (len(input) - 1) / stripeLen {
		lanes.accumulate(input[stripe*stripeLen:], secret[stripe%stripesPerBlock*8:])
		if stripe%stripesPerBlock == stripesPerBlock-1 {
			lanes.scramble(secret[len(secret)-stripeLen:])
		}
	}
	lanes.accumulate(input[len(input)-stripeLen:], secret[len(secret)-stripeLen-7:])
	length := uint64(len(input))
	return Digest{
		high: lanes.merge(secret[len(secret)-stripeLen-11:], ^(length * prime64b)),
		low:  lanes.merge(secret[11:], length*prime64a),
	}
}

type xxh3Lanes [8]uint64

func word(bytes []byte, index int) uint64 { return binary.LittleEndian.Uint64(bytes[8*index:]) }

func (l *xxh3Lanes) accumulate(stripe, secret []byte) {
	for i := range l {
		keyed := word(stripe, i) ^ word(secret, i)
		l[i^1] += word(stripe, i)
		l[i] += (keyed & 0xffffffff) * (keyed >> 32)
	}
}

func (l *xxh3Lanes) scramble(secret []byte) {
	for i := range l {
		l[i] = (l[i] ^ l[i]>>47 ^ word(secret, i)) * prime32a
	}
}

func (l *xxh3Lanes) merge(secret []byte, hash uint64) uint64 {
	for i := 0; i < len(l); i += 2 {
		high, low := bits.Mul64(l[i]^word(secret, i), l[i+1]^word(secret, i+1))
		hash += high ^ low
	}
	hash = (hash ^ hash>>37) * 0x165667919e3779f9
	return hash ^ hash>>32
}
