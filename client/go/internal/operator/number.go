package operator

import (
	"math"
	"strconv"
	"strings"
)

// IntegerLenMax is the length of the longest Integer in decimal.
const IntegerLenMax = 20

// exactMax is the limit up to which a float64 holds every integer.
const exactMax = 1 << 53

// Integer is a value in the range of int64 or uint64.
type Integer struct {
	Magnitude uint64
	Negative  bool
}

// Signed converts an int64.
func Signed(n int64) Integer {
	if n < 0 {
		return Integer{Magnitude: -uint64(n), Negative: true}
	}
	return Integer{Magnitude: uint64(n)}
}

// Whole converts a float64 that is a whole number of at most 2^53 in magnitude.
func Whole(number float64) (int64, bool) {
	if math.Abs(number) > exactMax || number != math.Trunc(number) {
		return 0, false
	}
	return int64(number), true
}

// Float returns the nearest float64.
func (n Integer) Float() float64 {
	if n.Negative {
		return -float64(n.Magnitude)
	}
	return float64(n.Magnitude)
}

// Append appends the decimal form.
func (n Integer) Append(to []byte) []byte {
	if n.Negative {
		to = append(to, '-')
	}
	return strconv.AppendUint(to, n.Magnitude, 10)
}

// ParseNumber reads a finite decimal number with an optional sign, fraction and exponent.
func ParseNumber(text string) (float64, bool) {
	// strconv also accepts hexadecimal and underscores, and allocates its errors.
	mantissa := trimSign(text)
	if at := strings.IndexAny(mantissa, "eE"); at >= 0 {
		if exponent := trimSign(mantissa[at+1:]); exponent == "" || !isDigits(exponent) {
			return 0, false
		}
		mantissa = mantissa[:at]
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	if len(whole)+len(fraction) == 0 || !isDigits(whole) || !isDigits(fraction) {
		return 0, false
	}
	number, err := strconv.ParseFloat(text, 64)
	return number, err == nil
}

func trimSign(text string) string {
	if text != "" && (text[0] == '+' || text[0] == '-') {
		return text[1:]
	}
	return text
}

func isDigit(b byte) bool { return b-'0' <= 9 }

// isDigits is also true for an empty text.
func isDigits(text string) bool {
	for i := range len(text) {
		if !isDigit(text[i]) {
			return false
		}
	}
	return true
}

func hasLeadingZero(digits string) bool { return len(digits) > 1 && digits[0] == '0' }

// parseDigits reads one or more digits that fit 64 bits.
func parseDigits(digits string) (uint64, bool) {
	var number uint64
	for i := range len(digits) {
		digit := uint64(digits[i] - '0')
		if digit > 9 || number > (math.MaxUint64-digit)/10 {
			return 0, false
		}
		number = number*10 + digit
	}
	return number, digits != ""
}
