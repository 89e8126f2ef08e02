package operator

import (
	"math"
	"strings"
	"time"
)

// Instant is a point in time.
type Instant struct {
	seconds     int64
	nanoseconds int64
}

// Compare orders instants.
func (t Instant) Compare(other Instant) int {
	difference := t.seconds - other.seconds
	if difference == 0 {
		difference = t.nanoseconds - other.nanoseconds
	}
	return int(max(-1, min(difference, 1)))
}

// InstantFromMillis reads milliseconds since 1970, rounded down, of at most 2^53 in magnitude.
func InstantFromMillis(millis float64) (Instant, bool) {
	if !(math.Abs(millis) <= exactMax) {
		return Instant{}, false
	}
	at := time.UnixMilli(int64(math.Floor(millis)))
	return Instant{at.Unix(), int64(at.Nanosecond())}, true
}

// ParseInstant reads RFC 3339. Unlike time.Parse, it accepts a space, lowercase letters and a leap second, and
// rejects a decimal comma.
func ParseInstant(text string) (Instant, bool) {
	const layout = "0000-00-00T00:00:00"
	if len(text) <= len(layout) || !hasShape(text[:10], layout[:10]) || !hasShape(text[11:19], layout[11:]) ||
		strings.IndexByte("Tt ", text[10]) < 0 {
		return Instant{}, false
	}
	year, month, day := decimal(text[:4]), decimal(text[5:7]), decimal(text[8:10])
	hour, minute, second := decimal(text[11:13]), decimal(text[14:16]), decimal(text[17:19])
	if month < 1 || month > 12 || hour > 23 || minute > 59 || second > 60 {
		return Instant{}, false
	}
	local := time.Date(year, time.Month(month), day, hour, minute, min(second, 59), 0, time.UTC)
	nanoseconds, zone := cutFraction(text[len(layout):])
	offset, ok := parseOffset(zone)
	return Instant{local.Unix() - offset, nanoseconds}, ok && local.Day() == day
}

// ParseLenientInstant also accepts milliseconds, and a text without its time, seconds, offset or the offset's colon.
func ParseLenientInstant(text string) (Instant, bool) {
	if exact, ok := ParseInstant(text); ok {
		return exact, true
	}
	if millis, ok := ParseNumber(text); ok {
		return InstantFromMillis(millis)
	}
	const dateLen, completedLenMax = 10, 64
	if len(text) < dateLen || len(text) > completedLenMax {
		return Instant{}, false
	}
	offset := ""
	if at := strings.IndexAny(text[dateLen:], "Zz+-"); at >= 0 {
		text, offset = text[:dateLen+at], text[dateLen+at:]
	}
	completed := append(make([]byte, 0, completedLenMax+16), text...)
	switch len(text) - dateLen {
	case 0:
		completed = append(completed, "T00:00:00"...)
	case len("T00:00"):
		completed = append(completed, ":00"...)
	}
	switch len(offset) {
	case 0:
		completed = append(completed, 'Z')
	case len("+01"):
		completed = append(append(completed, offset...), ":00"...)
	case len("+0100"):
		completed = append(append(append(completed, offset[:3]...), ':'), offset[3:]...)
	default:
		completed = append(completed, offset...)
	}
	instant, ok := ParseInstant(View(completed))
	return instant, ok && len(completed) <= completedLenMax
}

// cutFraction reads a point and its digits, if there are any. Digits after the ninth are ignored.
func cutFraction(text string) (nanoseconds int64, rest string) {
	if len(text) < 2 || text[0] != '.' || !isDigit(text[1]) {
		return 0, text
	}
	unit := int64(time.Second)
	for text = text[1:]; text != "" && isDigit(text[0]); text = text[1:] {
		unit /= 10
		nanoseconds += int64(text[0]-'0') * unit
	}
	return nanoseconds, text
}

func parseOffset(zone string) (seconds int64, ok bool) {
	if !hasShape(zone, "+00:00") && !hasShape(zone, "-00:00") {
		return 0, zone == "Z" || zone == "z"
	}
	hours, minutes := decimal(zone[1:3]), decimal(zone[4:])
	seconds = int64(hours*60+minutes) * 60
	if zone[0] == '-' {
		seconds = -seconds
	}
	return seconds, hours <= 23 && minutes <= 59
}

// hasShape compares a text with a shape in which 0 stands for any digit.
func hasShape(text, shape string) bool {
	if len(text) != len(shape) {
		return false
	}
	for i := range len(shape) {
		if text[i] != shape[i] && (shape[i] != '0' || !isDigit(text[i])) {
			return false
		}
	}
	return true
}

func decimal(digits string) int {
	number, _ := parseDigits(digits)
	return int(number)
}
