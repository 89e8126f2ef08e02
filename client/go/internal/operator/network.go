package operator

import (
	"net/netip"
	"slices"
	"strings"
)

// Networks is a set of IP networks, sorted and without overlap.
type Networks []netip.Prefix

// ParseNetworks reads networks as a node writes them.
func ParseNetworks(texts []string) (Networks, error) {
	networks := make(Networks, len(texts))
	for i, text := range texts {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, err
		}
		networks[i] = network.Masked()
	}
	slices.SortFunc(networks, func(a, b netip.Prefix) int {
		if order := a.Addr().Compare(b.Addr()); order != 0 {
			return order
		}
		return a.Bits() - b.Bits()
	})
	outermost := networks[:0]
	for _, network := range networks {
		if len(outermost) == 0 || !outermost[len(outermost)-1].Overlaps(network) {
			outermost = append(outermost, network)
		}
	}
	return outermost, nil
}

// Contains reports whether a text is an address in one of the networks. An IPv4-mapped address counts as IPv4.
func (n Networks) Contains(text string) (found, isAddress bool) {
	address, ok := parseAddress(text)
	if !ok {
		return false, false
	}
	at, isStart := slices.BinarySearchFunc(n, address, func(network netip.Prefix, address netip.Addr) int {
		return network.Addr().Compare(address)
	})
	return isStart || at > 0 && n[at-1].Contains(address), true
}

// parseAddress replaces netip.ParseAddr, which accepts zones, allocates its errors and retains the text.
func parseAddress(text string) (netip.Addr, bool) {
	if !strings.Contains(text, ":") {
		octets, ok := parseIPv4(text)
		return netip.AddrFrom4(octets), ok
	}
	var address, tail [16]byte
	before, after, isShortened := strings.Cut(text, "::")
	headLen, headOK := parseGroups(before, &address, !isShortened)
	tailLen, tailOK := parseGroups(after, &tail, true)
	copy(address[16-tailLen:], tail[:tailLen])
	isComplete := isShortened && headLen+tailLen < 16 || !isShortened && headLen == 16
	return netip.AddrFrom16(address).Unmap(), headOK && tailOK && isComplete
}

func parseIPv4(text string) (octets [4]byte, ok bool) {
	for i := range octets {
		digits, rest, more := strings.Cut(text, ".")
		octet, ok := parseDigits(digits)
		if !ok || octet > 255 || hasLeadingZero(digits) || more != (i < 3) {
			return octets, false
		}
		octets[i], text = byte(octet), rest
	}
	return octets, true
}

// parseGroups reads colon-separated groups and returns the number of bytes.
func parseGroups(text string, into *[16]byte, mayEndInIPv4 bool) (length int, ok bool) {
	for more := text != ""; more; length += 2 {
		var group string
		group, text, more = strings.Cut(text, ":")
		if !more && mayEndInIPv4 && length <= 12 && strings.Contains(group, ".") {
			octets, ok := parseIPv4(group)
			return length + copy(into[length:], octets[:]), ok
		}
		if length == 16 || group == "" || len(group) > 4 {
			return 0, false
		}
		value := 0
		for i := range len(group) {
			switch letter := (group[i] | 0x20) - 'a'; {
			case isDigit(group[i]):
				value = value<<4 | int(group[i]-'0')
			case letter < 6:
				value = value<<4 | int(letter+10)
			default:
				return 0, false
			}
		}
		into[length], into[length+1] = byte(value>>8), byte(value)
	}
	return length, true
}
